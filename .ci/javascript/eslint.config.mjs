// The rules for every JavaScript file of the repository: the console runs in a browser, the rest in Node.js.

import js from "@eslint/js";
import globals from "globals";

export default [js.configs.recommended, { languageOptions: { globals: { ...globals.browser, ...globals.node } } }];
