import moot from "moot-client/vite";

export default {
  root: "web",
  build: { outDir: "../template/static", emptyOutDir: true },
  plugins: [moot()],
};
