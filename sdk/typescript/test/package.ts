// Installs the package into the application next to this file, and uses it with ordinary tools.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const SDK = fileURLToPath(new URL("../..", import.meta.url));
const TOOLS = join(SDK, "node_modules");

await test("the package", async (t) => {
  const cwd = mkdtempSync(join(tmpdir(), "application-"));
  t.after(() => rmSync(cwd, { recursive: true }));
  const run = (program: string, ...flags: string[]): string => {
    const { status, stdout, stderr } = spawnSync(program, flags, { cwd, encoding: "utf8" });
    assert.equal(status, 0, stdout + stderr);
    return stdout.trim();
  };
  cpSync(join(SDK, "test/application"), cwd, { recursive: true });
  writeFileSync(join(cwd, "package.json"), "{}");
  const packed = run("npm", "pack", "--offline", "--loglevel=silent", SDK);
  run("npm", "install", "--offline", "--no-audit", `./${packed}`);

  await t.test("works under Jest", () => {
    run(join(TOOLS, ".bin/jest"), "--runInBand", "--cacheDirectory", join(cwd, "cache"));
  });

  await t.test("works with tsc --module commonjs, and the defaults of TypeScript 5", () => {
    const defaults = ["--target", "es5", "--moduleResolution", "node10", "--ignoreDeprecations", "6.0"];
    const types = ["--strict", "--skipDefaultLibCheck", "--typeRoots", join(TOOLS, "@types"), "--types", "node"];
    run(join(TOOLS, ".bin/tsc"), "--module", "commonjs", ...defaults, ...types, "main.ts");
    assert.equal(run(process.execPath, "main.js"), "function function");
  });

  await t.test("has the same classes for import and require", () => {
    const compare = 'import("raftlog").then(({ ParkError }) => console.log(String(ParkError === require("raftlog").ParkError)))';
    assert.equal(run(process.execPath, "--eval", compare), "true");
  });
});
