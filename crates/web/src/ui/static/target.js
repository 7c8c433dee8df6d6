
// A target's page: the chart, from the data in `#chart` (see detail/plot.rs), and the heartbeat URL.
// This file is served as one module with uPlot, and uses `formats` of clock.js.

const STRIP = 14; // px, the height of the uptime strip
const GAP = 6; // px between the lines and the strip
const NARROWEST = 10000; // ms, the limit of the zoom
const NULL_EXPAND = 2; // uPlot's mode in which a gap also spans the points of other lines
const FONT = `12px ${getComputedStyle(document.body).fontFamily}`;

const holder = document.getElementById("plot");
let text = ""; // the JSON of `data`
let data = null;
let plot = null;
let zoom = null; // [from, until], or null for the whole window

function element(tag, className, ...children) {
  const node = Object.assign(document.createElement(tag), { className });
  node.append(...children);
  return node;
}

// The canvas is painted with the stylesheet's colours, which depend on the colour scheme.
const colour = (name) => getComputedStyle(holder).getPropertyValue(`--${name}`);
const extent = () => zoom ?? [data.from, data.until];

function duration(ms) {
  const [value, unit] = ms >= 1000 ? [ms / 1000, "s"] : [ms, "ms"];
  return `${Number(value.toPrecision(3))} ${unit}`;
}

function tickLabel(at, step) {
  const date = new Date(at);
  if (step < 60000) return formats.clock.format(date);
  return formats[date.getHours() + date.getMinutes() === 0 ? "day" : "minute"].format(date);
}

// ---- Painting ----

// Fills the time of a span, at least two pixels wide.
function fill(u, span, name, top, height, inset = 0) {
  const { left, width } = u.bbox;
  const [from, until] = [span.from, span.until].map((at) => u.valToPos(at, "x", true));
  if (until < left || from > left + width) return;
  const start = Math.round(Math.max(from, left));
  const length = Math.round(Math.min(until, left + width)) - start;
  u.ctx.fillStyle = colour(name);
  u.ctx.fillRect(start, top, Math.max(2 * uPlot.pxRatio, length > 4 * inset ? length - inset : length), height);
}

function paint(u) {
  const { left, top, width, height } = u.bbox;
  const [strip, thick] = [top + height + GAP * uPlot.pxRatio, STRIP * uPlot.pxRatio];
  u.ctx.save();
  for (const span of data.shades) fill(u, span, span.class, top, height);
  u.ctx.fillStyle = colour("line");
  u.ctx.fillRect(left, strip + thick * 0.4, width, thick * 0.2);
  for (const span of data.strip) {
    fill(u, span, span.class, strip, thick, uPlot.pxRatio);
    if (span.down) fill(u, span, "down", strip + thick * (1 - span.down), thick * span.down, uPlot.pxRatio);
  }
  u.ctx.restore();
}

// ---- The cursor ----

const tip = element("div", "tip");

function describe(u) {
  const { left } = u.cursor;
  tip.hidden = !(left >= 0);
  if (tip.hidden) return;
  const at = u.posToVal(left, "x");
  // A short outage is only two pixels wide.
  const slack = u.posToVal(left + 4, "x") - at;
  const period = data.strip.findLast((span) => span.from <= at && at <= span.until);
  const shades = data.shades.filter((span) => span.from - slack <= at && at <= span.until + slack);
  const rows = [element("b", "", formats.second.format(at))];
  data.lines.forEach((line, index) => {
    const value = u.data[index + 1][u.cursor.idxs[index + 1]];
    if (value == null) return;
    rows.push(element("div", "", element("i", line.class), `${line.name} `, element("b", "", duration(value))));
  });
  rows.push(element("div", "", period?.text ?? "No data"));
  for (const span of shades.slice(0, 3)) rows.push(element("div", "", element("i", `shade ${span.class}`), span.text));
  tip.replaceChildren(...rows);
  const wanted = left > u.over.clientWidth / 2 ? left - tip.offsetWidth - 12 : left + 12;
  tip.style.left = `${Math.max(-u.over.offsetLeft, Math.min(wanted, u.over.clientWidth - tip.offsetWidth))}px`;
}

// The nearest point of a line, unless the cursor is in a gap. Each zone has points at its own times.
function nearest(u, series, index, at) {
  const [times, values] = [u.data[0], u.data[series]];
  if (series === 0) return index;
  if (!data.strip.some((span) => span.from <= at && at <= span.until)) return null;
  let best = null;
  times.forEach((time, other) => {
    if (!Number.isInteger(time)) return; // the gap before a dot
    if (values[other] !== undefined && (best === null || Math.abs(time - at) < Math.abs(times[best] - at))) best = other;
  });
  return best;
}

// uPlot follows only a mouse.
function touch(event) {
  if (event.pointerType === "mouse") return;
  const box = plot.over.getBoundingClientRect();
  plot.setCursor({ left: Math.max(0, Math.min(box.width, event.clientX - box.left)), top: box.height / 2 });
}

// ---- Zoom ----

function zoomTo(from, until) {
  const length = Math.max(NARROWEST, until - from);
  const start = Math.max(data.from, Math.min(from, data.until - length));
  zoom = length < data.until - data.from ? [start, start + length] : null;
  rescale();
}

function rescale() {
  const [min, max] = extent();
  reset.disabled = !zoom;
  plot.setScale("x", { min, max });
}

function button(label, action) {
  const node = Object.assign(element("button", "", label), { type: "button" });
  node.addEventListener("click", action);
  return node;
}

const reset = button("Reset zoom", () => zoomTo(data.from, data.until));
const closer = button("Zoom in", () => {
  const [from, until] = extent();
  const centre = plot.cursor.left >= 0 ? plot.posToVal(plot.cursor.left, "x") : until;
  zoomTo(centre - (centre - from) / 2, centre + (until - centre) / 2);
});

// ---- Updates ----

const size = () => ({ width: holder.parentNode.clientWidth, height: data.lines.length ? 240 : 80 });

function create(columns) {
  const axis = { font: FONT, stroke: () => colour("quiet"), ticks: { show: false }, grid: { stroke: () => colour("line"), width: 1 } };
  const series = data.lines.map((line) => {
    const [name, isFaint] = line.class.split(" ");
    const stroke = () => colour(name);
    return { stroke, width: isFaint ? 1 : 2, dash: isFaint ? [3, 3] : undefined, points: { show: !isFaint, size: 5, width: 0, fill: stroke, filter: lonely } };
  });
  const options = {
    ...size(),
    ms: 1,
    padding: [10, 4, 0, data.lines.length ? 0 : 4],
    legend: { show: false },
    series: [{}, ...(series.length ? series : [{}])],
    scales: { x: { range: extent }, y: { range: (_u, _min, max) => [0, uPlot.rangeNum(0, max || 1, 0.1, true)[1]] } },
    axes: [
      { ...axis, grid: { show: false }, space: (u) => Math.min(120, u.width / 4), gap: GAP + STRIP + 6, size: GAP + STRIP + 24, values: (u, ticks, _axis, _space, step) => ticks.map((at) => (isCut(u, at) ? null : tickLabel(at, step))) },
      { ...axis, show: series.length > 0, space: 40, gap: 8, size: 60, values: (_u, ticks) => ticks.map(duration) },
    ],
    cursor: { y: false, dataIdx: nearest, drag: { setScale: false, dist: 6 }, points: { size: 8 }, bind: { dblclick: () => () => reset.click() } },
    hooks: { drawAxes: [paint], setCursor: [describe], setSelect: [select] },
  };
  plot?.destroy();
  holder.replaceChildren();
  plot = new uPlot(options, columns, holder);
  plot.root.role = "img";
  plot.root.ariaLabel = "Uptime and response time";
  plot.over.append(tip);
  for (const type of ["pointerdown", "pointermove"]) plot.over.addEventListener(type, touch);
  holder.append(element("div", "zoom", closer, reset));
}

// Whether a label at this time would reach beyond the canvas.
function isCut(u, at) {
  const x = u.valToPos(at, "x", true) / uPlot.pxRatio;
  return x < 26 || x > u.width - 26;
}

// The points that no line passes through.
function lonely(u, series) {
  const own = [...u.data[series].entries()].filter(([, value]) => value !== undefined);
  return own.filter(([, value], at) => value !== null && own[at - 1]?.[1] == null && own[at + 1]?.[1] == null).map(([index]) => index);
}

function select(u) {
  const { left, width } = u.select;
  u.setSelect({ width: 0, height: 0 }, false);
  if (width > 0) zoomTo(u.posToVal(left, "x"), u.posToVal(left + width, "x"));
}

function update() {
  const fresh = holder.parentNode.dataset.chart;
  if (fresh === text) return;
  const shape = () => String(data?.lines.map((line) => line.class));
  const before = shape();
  [text, data] = [fresh, JSON.parse(fresh)];
  const tables = (data.lines.length ? data.lines : [{ points: [], dots: [] }]).map(({ points, dots }) => {
    // A gap before each dot keeps the line away from it.
    const separated = dots.flatMap((dot) => [[dot[0] - 0.5, null], dot]);
    const sorted = [...points, ...separated].toSorted((a, b) => a[0] - b[0]);
    return [sorted.map((point) => point[0]), sorted.map((point) => point[1])];
  });
  // uPlot draws no axes without data, so add the bounds of the window.
  tables.push([[data.from, data.until]]);
  const columns = uPlot.join(tables, tables.map(() => [NULL_EXPAND, NULL_EXPAND]));
  if (shape() === before) plot.setData(columns, false);
  else create(columns);
  rescale();
}

update();
document.addEventListener("refreshed", update);
new ResizeObserver(() => plot.setSize(size())).observe(holder.parentNode);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  create(plot.data);
  rescale();
});

for (const code of document.querySelectorAll("[data-origin] .copyable code")) {
  code.textContent = code.textContent.replace(code.closest("[data-origin]").dataset.origin, location.origin);
}
