/**
 * @file Builds the page with esbuild. See docs/how-to/change-the-web-ui.md.
 *
 *   (no option)    Write the bundle that is shipped to node/web/static.
 *   --check        Fail if that would change anything.
 *   --watch DIR    Write a bundle with source maps to DIR after each change. The arguments after
 *                  `--` are a command to run meanwhile, whose nodes serve that bundle.
 *   --modules DIR  Write a page to DIR whose modules a test can `import()` by their paths.
 */

import { spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync, watch, writeFileSync } from "node:fs";
import { dirname, join, posix, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { build } from "esbuild";

const SOURCE = dirname(fileURLToPath(import.meta.url));
const STATIC = join(SOURCE, "../static");
const ROOT = join(SOURCE, "../../..");
const LOCK_FILE = join(ROOT, "package-lock.json");
/** The entry point of each file that is built. */
const ENTRY_POINTS = {
  "loader.js": "loader/loader.js",
  "loader.css": "loader/loader.css",
  "main.js": "main.js",
  "site.js": "site/main.js",
  "style.css": "style.css",
  "worker.js": "verify/verify_worker.js",
};
const COPIED = ["index.html", "icon.svg"];
const ALL_MODULES = "modules/all.js";
/** The oldest browsers that `isBrowserSupported` in main.js accepts. */
const BROWSERS = ["chrome108", "firefox121", "safari15.5"];

const readText = (path) => readFileSync(path, "utf8").replaceAll("\r\n", "\n");

const sourceNames = () =>
  readdirSync(SOURCE, { recursive: true })
    .map((name) => name.replaceAll("\\", "/"))
    .filter((name) => /(^|\/)\w[^/]*\.(m?js|css|html|svg)$/.test(name));

/**
 * Turns each 16px of a style sheet into 1rem. Text then follows the font size of the browser, and
 * so do the boxes and the breakpoints that make room for it.
 */
const pixelsAsRem = {
  name: "pixels as rem",
  setup: ({ onLoad }) =>
    onLoad({ filter: /\.css$/ }, ({ path }) => ({
      contents: readText(path).replace(/(\d*\.?\d+)px\b/g, (_, px) => `${px / 16}rem`),
      loader: "css",
    })),
};

/** Resolve to the `text` of one file, and the paths of its `inputs` relative to `SOURCE`. */
async function bundle(entryPoint, options) {
  const { outputFiles, metafile } = await build({
    absWorkingDir: SOURCE,
    entryPoints: [`./${entryPoint}`],
    bundle: true,
    format: "esm",
    target: BROWSERS,
    write: false,
    metafile: true,
    plugins: [pixelsAsRem],
    ...options,
  });
  return { text: outputFiles[0].text, inputs: Object.keys(metafile.inputs) };
}

/** Return the license files in a package's folder under a title. Throw if it has none. */
function licenseSection(title, folder) {
  const names = readdirSync(folder).filter((name) => /^(licen[cs]e|copying|notice)/i.test(name));
  if (!names.length) throw new Error(`${title} has no license file, so it cannot be bundled`);
  const rule = "=".repeat(80);
  const texts = names.sort().map((name) => readText(join(folder, name)).trim());
  return [rule, title, rule, ...texts, ""].join("\n");
}

/** Return our own license, and that of each package to which one of `inputs` belongs. */
function collectLicenses(inputs) {
  const folders = inputs.flatMap(
    (path) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? [],
  );
  const libraries = [...new Set(folders)].sort().map((folder) => {
    const { name, version } = JSON.parse(readText(join(SOURCE, folder, "package.json")));
    return licenseSection(`${name} ${version}`, join(SOURCE, folder));
  });
  return [licenseSection("BitCraps", ROOT), ...libraries].join("\n");
}

/** Resolve to the text of each file of the page by its name. */
async function buildPage(options) {
  const files = new Map(COPIED.map((name) => [name, readText(join(SOURCE, name))]));
  const bundled = [];
  for (const [name, entryPoint] of Object.entries(ENTRY_POINTS)) {
    const { text, inputs } = await bundle(entryPoint, options);
    files.set(name, text);
    bundled.push(...inputs);
  }
  return files.set("licenses.txt", collectLicenses(bundled));
}

/** Add a hash of all that went in and came out, which tests/node/web/test_bundle.py computes too. */
async function buildShipped() {
  const files = await buildPage({ minify: true });
  const sources = sourceNames().map((name) => [`page/${name}`, readText(join(SOURCE, name))]);
  const outputs = [...files].map(([name, text]) => [`static/${name}`, text]);
  const sha256 = (text) => createHash("sha256").update(text).digest("hex");
  const lines = [["package-lock.json", readText(LOCK_FILE)], ...sources, ...outputs].map(
    ([name, text]) => `${name} ${sha256(text)}\n`,
  );
  return files.set("build.sha256", `${sha256(lines.sort().join(""))}\n`);
}

/**
 * All modules are in one bundle, which loads much faster than a file for each. A module still runs
 * only once it is imported. The file at its path is a thenable, so `import()` resolves to the module.
 */
async function buildModules() {
  const files = await buildPage({});
  const names = sourceNames().filter((name) => name.endsWith(".js"));
  const loaders = names.map((name) => `"${name}": () => import("./${name}")`);
  const stdin = { contents: `export default { ${loaders} };`, resolveDir: SOURCE };
  files.set(ALL_MODULES, (await bundle("", { entryPoints: [], stdin })).text);
  const importAll = (name) =>
    `import all from "./${posix.relative(posix.dirname(name), ALL_MODULES)}";\n`;
  for (const name of names) {
    const then = `export const then = (...callbacks) => all["${name}"]().then(...callbacks);`;
    files.set(name, importAll(name) + then);
  }
  // An entry point runs as a part of the HTML, so its imports are relative to that.
  for (const name of ["main.js", "site.js"])
    files.set(name, `${importAll(name)}all["${ENTRY_POINTS[name]}"]();`);
  return files;
}

function write(directory, files) {
  for (const [name, text] of files) {
    mkdirSync(dirname(join(directory, name)), { recursive: true });
    writeFileSync(join(directory, name), text);
  }
}

function check(files) {
  const stored = new Map(
    readdirSync(STATIC)
      .filter((name) => !name.startsWith("."))
      .map((name) => [name, readText(join(STATIC, name))]),
  );
  for (const name of new Set([...files.keys(), ...stored.keys()])) {
    if (files.get(name) === stored.get(name)) continue;
    console.error(`node/web/static/${name} differs from a new build. Run \`make page\`.`);
    process.exitCode = 1;
  }
}

async function keepBuilding(directory, [program, ...args]) {
  const rebuild = () =>
    buildPage({ sourcemap: "inline" }).then(
      (files) => write(directory, files),
      (error) => console.error(`The page was not rebuilt: ${error.message}`),
    );
  let latest = rebuild();
  // On Linux, a recursive watch loses a file that an editor replaces.
  for (const folder of new Set(sourceNames().map(dirname)))
    watch(join(SOURCE, folder), () => (latest = latest.then(rebuild)));
  await latest;
  const env = { ...process.env, BITCRAPS_PAGE: resolve(directory) };
  if (program) spawn(program, args, { env, stdio: "inherit" }).on("exit", process.exit);
}

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: { check: { type: "boolean" }, watch: { type: "string" }, modules: { type: "string" } },
});
if (options.check) check(await buildShipped());
else if (options.watch) await keepBuilding(options.watch, positionals);
else if (options.modules) write(options.modules, await buildModules());
else {
  const files = await buildShipped();
  rmSync(STATIC, { recursive: true, force: true });
  write(STATIC, files);
}
