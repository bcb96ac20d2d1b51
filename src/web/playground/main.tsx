// The entry point of the playground.

import "../console/theme.css";
import "../console/elements.css";
import "./playground.css";
import "./drawing.css";
import { render } from "preact";
import { applyStoredTheme } from "../console/theme-switch.js";
import { App } from "./page/app.js";
import { Playground } from "./page/controller.js";
import { openUrl } from "./page/open-story.js";
import { persistStories } from "./page/saved-stories.js";

applyStoredTheme();
const playground = new Playground();
const root = document.getElementById("playground");
if (root === null) throw new Error("the page has no element for the playground");
persistStories(playground);
await openUrl(playground);
render(<App playground={playground} />, root);
addEventListener("hashchange", () => void openUrl(playground));
