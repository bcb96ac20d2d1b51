// VitePress's default theme, with a few changes of style.

import "./style.css";

export { default } from "vitepress/theme";
