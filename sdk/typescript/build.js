// Compiles the package into dist: as ES modules for browsers and bundlers, and as CommonJS for Node.js and Jest.

import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";

function compile(...flags) {
  const compiler = createRequire(import.meta.url).resolve("typescript/bin/tsc");
  execFileSync(process.execPath, [compiler, "--project", "tsconfig.package.json", ...flags], { stdio: "inherit" });
}

rmSync("dist", { recursive: true, force: true });
compile();
compile("--noCheck", "--module", "commonjs", "--verbatimModuleSyntax", "false", "--outDir", "dist/commonjs");
writeFileSync("dist/commonjs/package.json", '{ "type": "commonjs" }\n');

// In Node.js, `import` and `require` get the same classes. With two copies, a worker would not recognize the other's ParkError.
for (const file of ["index.mjs", "index.d.mts", "testing.mjs", "testing.d.mts"]) {
  writeFileSync(`dist/commonjs/${file}`, `export * from "./${file.split(".")[0]}.js";\n`);
}

// With its default target, TypeScript 5 refuses the marker of private fields.
for (const file of readdirSync("dist/commonjs").filter((name) => name.endsWith(".d.ts"))) {
  const path = `dist/commonjs/${file}`;
  writeFileSync(path, readFileSync(path, "utf8").replace(/^ *#private;\n/gm, ""));
}
