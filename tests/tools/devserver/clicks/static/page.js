import { connect } from "/-/moot.js";

const client = connect(window.options);
const clicks = client.document();

clicks.subscribe((view) => {
  document.querySelector("output").textContent = view?.count ?? "...";
});
document.querySelector("#click").onclick = () => clicks.send("click");
document.querySelector("#login").onclick = () => client.login();
window.client = client;
window.openedAt = location.href;
