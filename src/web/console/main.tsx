// The entry point of the console, which a node serves to browsers at its HTTP address.

import { render } from "preact";
import { App } from "./app.js";
import "./theme.css";
import "./elements.css";
import "./console.css";
import "./parts/dialog.css";
import "./keys/keys.css";
import "./groups/groups.css";
import "./leases/leases.css";
import "./operate/operate.css";
import "./state/state.css";
import { applyStoredTheme } from "./theme-switch.js";

applyStoredTheme();
const page = document.getElementById("page");
if (page !== null) render(<App />, page);
