import js from "@eslint/js";
import globals from "globals";

export default [
  // `run` chooses the files, and a script may have no suffix.
  { files: [() => true], ...js.configs.recommended },
  // The JavaScript that ships runs in a browser.
  { files: ["src/**"], languageOptions: { globals: globals.browser } },
  { ignores: ["src/**"], languageOptions: { globals: globals.node } },
];
