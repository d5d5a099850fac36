/** @file The checks that `accessibility.py` runs in a page. Each returns a list of problems. */

const { axe } = window;
const AXE_TAGS = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"];
const CONTROLS = "button, a[href], input, select, textarea, summary, [role=button], [tabindex='0']";
const ARROW_KEY_GROUPS = "[role=radiogroup], [role=tablist], [role=toolbar], [role=menu]";
const MOTION_MS_MAX = 10;

const describe = (element) => element.outerHTML.replace(/\s+/g, " ").slice(0, 140);
const root = () => [...document.querySelectorAll(":modal")].at(-1) ?? document.body;
const visibleElements = () =>
  [root(), ...root().querySelectorAll("*")].filter(
    (element) =>
      element.checkVisibility({ visibilityProperty: true }) && !element.closest("[inert]"),
  );

/** Return the styles by which a control, or the label around it, can show that it has the focus. */
const focusStyles = (control) =>
  [control, control.parentElement, control.nextElementSibling]
    .filter(Boolean)
    .map((element) => getComputedStyle(element))
    .map((style) => [style.outlineStyle, style.outlineColor, style.boxShadow, style.borderColor])
    .join();

/** Return true if a control has an outline with less than 3:1 contrast to the color behind it. */
function hasFaintOutline(control) {
  const { outlineStyle, outlineColor, outlineOffset } = getComputedStyle(control);
  if (outlineStyle !== "solid") return false;
  const pixel = canvas(1, 1);
  const paint = (color) => {
    Object.assign(pixel, { fillStyle: color }).fillRect(0, 0, 1, 1);
    return luminance([...pixel.getImageData(0, 0, 1, 1).data.slice(0, 3)]) + 0.05;
  };
  const layers = parseFloat(outlineOffset) < 0 ? [control] : [];
  for (let parent = control.parentElement; parent; parent = parent.parentElement)
    layers.unshift(parent);
  const colors = ["white", ...layers.map((layer) => getComputedStyle(layer).backgroundColor)];
  const ratio = colors.map(paint).at(-1) / paint(outlineColor);
  return Math.max(ratio, 1 / ratio) < 3;
}

function checkKeyboard() {
  const problems = [];
  const checked = new Set();
  const focused = document.activeElement;
  focused.blur();
  for (const element of visibleElements()) {
    if (element.matches(":disabled")) continue;
    if (!element.matches(CONTROLS)) {
      // A container may handle the clicks of its controls, and a list may have a single tab stop.
      const container = element.matches("li") ? element.parentElement : element;
      if (element.onclick && !container.querySelector(CONTROLS))
        problems.push(`keyboard: only a pointer can use ${describe(element)}`);
      continue;
    }
    // Moving the focus is slow, so one control stands for its siblings of the same kind.
    const kind = [element.parentElement, element].map((e) => e.tagName + e.className + e.tabIndex);
    const key = kind + element.getAttribute("style");
    if (checked.has(key)) continue;
    checked.add(key);
    const unfocused = focusStyles(element);
    element.focus({ preventScroll: true });
    const isInTabOrder = element.tabIndex >= 0 || element.closest(ARROW_KEY_GROUPS);
    if (document.activeElement !== element || !isInTabOrder)
      problems.push(`keyboard: Tab does not reach ${describe(element)}`);
    else if (focusStyles(element) === unfocused || hasFaintOutline(element))
      problems.push(`keyboard: the focus is invisible on ${describe(element)}`);
    element.blur();
  }
  focused.focus({ preventScroll: true });
  return problems;
}

function checkMotion() {
  const isLong = (durations) =>
    durations.split(",").some((s) => parseFloat(s) * 1000 > MOTION_MS_MAX);
  const moves = (style) =>
    (style.animationName !== "none" && isLong(style.animationDuration)) ||
    (/all|transform|translate|scale|rotate/.test(style.transitionProperty) &&
      isLong(style.transitionDuration));
  const isScripted = (animation) =>
    animation.constructor === Animation && animation.playState === "running";
  return visibleElements()
    .filter(
      (element) =>
        [null, "::before", "::after"].some((part) => moves(getComputedStyle(element, part))) ||
        element.getAnimations().some(isScripted),
    )
    .map((element) => `motion: reduced motion does not stop ${describe(element)}`);
}

function checkReflow() {
  const { scrollWidth, clientWidth } = document.documentElement;
  return scrollWidth > clientWidth ? [`reflow: the page is ${scrollWidth} pixels wide`] : [];
}

let unmeasured = []; // Elements whose background color axe-core could not determine.

async function checkWithAxe() {
  const options = {
    runOnly: AXE_TAGS,
    elementRef: true,
    selectors: false,
    preload: false,
    iframes: false,
    resultTypes: ["violations", "incomplete"],
  };
  const { violations, incomplete } = await axe.run(document, options);
  unmeasured = incomplete
    .filter((rule) => rule.id === "color-contrast")
    .flatMap((rule) => rule.nodes.map((node) => node.element));
  return violations.flatMap((rule) =>
    rule.nodes.map(({ element, any, all, none }) => {
      const message = [...any, ...all, ...none][0]?.message ?? rule.help;
      return `${rule.id}: ${message}: ${describe(element)}`;
    }),
  );
}

const canvas = (width, height) =>
  new OffscreenCanvas(width, height).getContext("2d", { willReadFrequently: true });

/** Return the relative luminance of [red, green, blue], as WCAG defines it. */
function luminance(color) {
  const [red, green, blue] = color
    .map((value) => value / 255)
    .map((value) => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4));
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
}

/** Return the position, color and required contrast of an element's own text, if it is in view. */
function textSample(element) {
  const text = [...element.childNodes].find((node) => node.data?.trim());
  if (!text || !root().contains(element)) return [];
  const range = new Range();
  range.selectNode(text);
  const [box] = range.getClientRects();
  if (!box) return [];
  const [x, y] = [box.x + box.width / 2, box.y + box.height / 2];
  const top = document.elementFromPoint(x, y);
  if (!top || !(top.contains(element) || element.contains(top))) return [];
  const style = getComputedStyle(element);
  let opacity = 1;
  for (let parent = element; parent; parent = parent.parentElement)
    opacity *= getComputedStyle(parent).opacity;
  const isLarge = parseFloat(style.fontSize) >= (style.fontWeight >= 700 ? 18.66 : 24);
  const color = element instanceof SVGElement ? style.fill : style.color;
  return opacity
    ? [{ name: describe(element), box, color, opacity, needed: isLarge ? 3 : 4.5 }]
    : [];
}

const hiddenText = new CSSStyleSheet();
hiddenText.replaceSync(
  "* { -webkit-text-fill-color: transparent !important } text, tspan { fill-opacity: 0 !important }",
);
let samples = [];

/** Make all text transparent for a screenshot of the backgrounds. Returns false if none is needed. */
function hideUnmeasuredText() {
  samples = unmeasured.flatMap(textSample);
  if (samples.length) document.adoptedStyleSheets = [hiddenText];
  return samples.length > 0;
}

/** Compare each text's color with the median of five background pixels along its middle. */
async function measureContrast(base64) {
  document.adoptedStyleSheets = [];
  const bytes = Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));
  const image = await createImageBitmap(new Blob([bytes]));
  const screen = canvas(image.width, image.height);
  const pixel = (x, y) => luminance([...screen.getImageData(x, y, 1, 1).data.slice(0, 3)]);
  screen.drawImage(image, 0, 0);
  return samples.flatMap(({ name, box, color, opacity, needed }) => {
    const ratios = [0.1, 0.3, 0.5, 0.7, 0.9].map((share) => {
      const [x, y] = [box.x + box.width * share, box.y + box.height / 2].map(Math.floor);
      screen.globalAlpha = 1;
      screen.drawImage(image, x, y, 1, 1, x, y, 1, 1);
      const background = pixel(x, y) + 0.05;
      Object.assign(screen, { fillStyle: color, globalAlpha: opacity }).fillRect(x, y, 1, 1);
      const foreground = pixel(x, y) + 0.05;
      return Math.max(foreground / background, background / foreground);
    });
    const ratio = ratios.sort((a, b) => a - b)[2];
    return ratio < needed ? [`contrast: ${ratio.toFixed(2)} is below ${needed}: ${name}`] : [];
  });
}

window.accessibility = {
  check: async () => [
    ...checkMotion(),
    ...checkKeyboard(),
    ...checkReflow(),
    ...(await checkWithAxe()),
  ],
  hideUnmeasuredText,
  measureContrast,
};
