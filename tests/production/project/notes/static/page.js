import { connect } from "/-/moot.js";

window.client = connect();
window.client.document().subscribe((view) => (document.body.textContent = view?.entries.join(" ")));
