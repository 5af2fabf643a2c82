// Builds ES modules in dist/, and CommonJS in dist/cjs/ for tools with their own module loader, such as Jest.
// Node.js and bundlers load the ES modules for `require` too (the conditions `module-sync` and `module` in package.json).
import { execFileSync } from "node:child_process";
import { readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";

const tsc = (...options) =>
  execFileSync(process.execPath, ["node_modules/@typescript/native/bin/tsc", ...options], { stdio: "inherit" });

rmSync("dist", { recursive: true, force: true });
tsc();
tsc("--module", "commonjs", "--moduleResolution", "bundler", "--outDir", "dist/cjs", "--noCheck");
writeFileSync("dist/cjs/package.json", `${JSON.stringify({ type: "commonjs", sideEffects: false })}\n`);

// `#private` would make the classes of the two builds incompatible, and is an error with the default target of TypeScript 5.
for (const file of readdirSync("dist", { recursive: true }).filter((name) => name.endsWith(".d.ts"))) {
  writeFileSync(`dist/${file}`, readFileSync(`dist/${file}`, "utf8").replace(/^ *#private;\r?\n/gm, ""));
}
