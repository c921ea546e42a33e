import react from "@vitejs/plugin-react";
import moot from "moot-client/vite";

export default {
  root: "web",
  // static/ is deployed with the document, and each of its files may have 1 MiB.
  build: { outDir: "../template/static", emptyOutDir: true, chunkSizeWarningLimit: 1024 },
  plugins: [react(), moot({ atRoot: true })],
};
