const javascript = require("@eslint/js");
const typescript = require("typescript-eslint");

module.exports = [
  javascript.configs.recommended,
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ["**/*.{ts,mts,cts,tsx}"] })),
  // The type checker knows the globals of Node.js and of browsers.
  { rules: { "no-undef": "off" } },
];
