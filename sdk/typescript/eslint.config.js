import { defineConfig } from "eslint/config";
import typescript from "typescript-eslint";

export default defineConfig(
  { ignores: ["build", "dist", "build.js", "test/application", "eslint.config.js"] },
  typescript.configs.recommendedTypeChecked,
  { languageOptions: { parserOptions: { projectService: true } } },
  {
    // These files also run in browsers.
    files: ["src/*.ts"],
    ignores: ["src/testing.ts"],
    rules: {
      "no-restricted-globals": ["error", "Buffer", "process", "window", "document"],
      "no-restricted-imports": ["error", { patterns: [{ regex: "^[^.]", message: "The client has no dependencies." }] }],
    },
  },
);
