
// Draws a target's chart from the data in `#chart` (see detail/plot.rs). A job's page has none.
// This file is served as one module with uPlot and target.js, and uses `formats` of clock.js.

const STRIP = 8; // px, the height of the uptime strip
const REACH = 4; // px around the cursor in which the tooltip finds a spike or a short outage
const GAP = 6; // px between the lines and the strip
const NARROWEST = 10000; // ms, the limit of the zoom
const NULL_EXPAND = 2; // uPlot's mode in which a gap also spans the points of other lines
const FONT = `12px ${getComputedStyle(document.body).fontFamily}`;

const holder = document.getElementById("plot");
let text = ""; // the JSON of `data`
let data = null;
let plot = null;
let zoom = null; // [from, until], or null for the whole window
let tappedAt = null; // the time that a finger has last pointed at

function element(tag, className, ...children) {
  const node = Object.assign(document.createElement(tag), { className });
  node.append(...children);
  return node;
}

// The canvas is painted with the stylesheet's colours, which depend on the colour scheme.
const colour = (name) => getComputedStyle(holder).getPropertyValue(`--${name}`).trim();
const extent = () => zoom ?? [data.from, data.until];
// The position of a response time on the axis, which uPlot treats as linear.
const scaled = (ms) => (data.axis.is_logarithmic ? Math.log10(Math.max(ms, data.axis.ticks[0])) : ms);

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
function fill(u, span, name, top, height) {
  const { left, width } = u.bbox;
  const [from, until] = [span.from, span.until].map((at) => u.valToPos(at, "x", true));
  if (until < left || from > left + width) return;
  const start = Math.round(Math.max(from, left));
  const length = Math.round(Math.min(until, left + width)) - start;
  u.ctx.fillStyle = colour(name);
  u.ctx.fillRect(start, top, Math.max(2 * uPlot.pxRatio, length), height);
}

function paint(u) {
  const { left, top, width, height } = u.bbox;
  const [strip, thick] = [top + height + GAP * uPlot.pxRatio, STRIP * uPlot.pxRatio];
  u.ctx.save();
  for (const span of data.shades) fill(u, span, span.class, top, height);
  u.ctx.fillStyle = colour("line");
  u.ctx.fillRect(left, strip + thick * 0.4, width, thick * 0.2);
  for (const span of data.strip) {
    fill(u, span, span.class, strip, thick);
    if (span.down) fill(u, span, "down", strip + thick * (1 - span.down), thick * span.down);
  }
  u.ctx.restore();
}

// ---- The cursor ----

const tip = element("div", "tip");

const bold = (text) => element("b", "", text);

// The lines of the tooltip about one period or check of a line.
function describePeriod(line, period) {
  const zone = line.name ? ` in ${line.name}` : "";
  const cause = period.cause ? `, ${period.cause}` : "";
  const marker = element("i", line.class);
  if (period.median === null) return [element("div", "", marker, `Check${zone}: `, bold(period.slowest), cause)];

  const time = period.at === null ? "" : ` at ${timeOfDay(period.at)}`;
  return [
    element("div", "", marker, `Median${zone}: `, bold(period.median)),
    element("div", "", element("i", `band ${line.class}`), "Slowest check: ", bold(period.slowest), time, cause),
  ];
}

function heading(period, at) {
  if (!period) return formats.second.format(at);
  return period.median === null ? formats.second.format(period.at) : formats.zoned.formatRange(period.from, period.until);
}

function describe(u) {
  const { left } = u.cursor;
  tip.hidden = !(left >= 0);
  if (tip.hidden) return;

  const at = u.posToVal(left, "x");
  const slack = u.posToVal(left + REACH, "x") - at;
  const isNear = (span) => span.from - slack <= at && at <= span.until + slack;
  const periods = data.lines.map((line) => line.tips.filter(isNear).sort((a, b) => b.slowest_ms - a.slowest_ms)[0]);
  const state = data.strip.findLast((span) => span.from <= at && at <= span.until);

  const rows = [bold(heading(periods.find(Boolean), at))];
  data.lines.forEach((line, index) => {
    if (periods[index]) rows.push(...describePeriod(line, periods[index]));
  });
  rows.push(element("div", "", state?.text ?? "No data"));
  for (const span of data.shades.filter(isNear).slice(0, 3)) rows.push(element("div", "", element("i", `shade ${span.class}`), span.text));
  tip.replaceChildren(...rows);

  const wanted = left > u.over.clientWidth / 2 ? left - tip.offsetWidth - 12 : left + 12;
  tip.style.left = `${Math.max(-u.over.offsetLeft, Math.min(wanted, u.over.clientWidth - tip.offsetWidth))}px`;
}

// uPlot follows only a mouse.
function touch(event) {
  if (event.pointerType === "mouse") return;
  const box = plot.over.getBoundingClientRect();
  plot.setCursor({ left: Math.max(0, Math.min(box.width, event.clientX - box.left)), top: box.height / 2 });
  tappedAt = plot.posToVal(plot.cursor.left, "x");
}

// ---- Zoom ----

function zoomTo(from, until) {
  const length = Math.max(NARROWEST, until - from);
  const start = Math.max(data.from, Math.min(from, data.until - length));
  zoom = length < data.until - data.from ? [start, start + length] : null;
  // The tooltip describes a time that is no longer under it.
  plot.setCursor({ left: -1, top: -1 });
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
  // Reaching for this button moves the cursor off the chart, so a tap is remembered.
  const isTapVisible = tappedAt !== null && from <= tappedAt && tappedAt <= until;
  const centre = isTapVisible ? tappedAt : until;
  zoomTo(centre - (centre - from) / 2, centre + (until - centre) / 2);
});

// ---- Updates ----

const size = () => ({ width: holder.parentNode.clientWidth, height: 230 });

function create(columns) {
  const axis = { font: FONT, stroke: () => colour("quiet"), ticks: { show: false }, grid: { stroke: () => colour("line"), width: 1 } };
  // Each line has two series: first its slowest checks, and then its medians.
  const series = data.lines.flatMap((line) => [
    { stroke: () => `${colour(line.class)}80`, width: 1, points: { show: false } },
    { stroke: () => colour(line.class), width: 2, cap: "round", points: { show: false } },
  ]);
  const bands = data.lines.map((line, index) => ({ series: [2 * index + 1, 2 * index + 2], fill: () => `${colour(line.class)}30` }));
  const options = {
    ...size(),
    ms: 1,
    padding: [10, 4, 0, 0],
    legend: { show: false },
    series: [{}, ...series],
    bands,
    scales: { x: { range: extent }, y: { range: () => [data.axis.ticks[0], data.axis.ticks.at(-1)].map(scaled) } },
    axes: [
      { ...axis, grid: { show: false }, space: (u) => Math.min(120, u.width / 4), gap: GAP + STRIP + 6, size: GAP + STRIP + 24, values: (u, ticks, _axis, _space, step) => ticks.map((at) => (isCut(u, at) ? null : tickLabel(at, step))) },
      { ...axis, gap: 8, size: 60, splits: () => data.axis.ticks.map(scaled), values: () => data.axis.ticks.map(duration) },
    ],
    cursor: { y: false, drag: { setScale: false, dist: 6 }, points: { show: false }, bind: { dblclick: () => () => reset.click() } },
    hooks: { drawAxes: [paint], setCursor: [describe], setSelect: [select] },
  };
  plot?.destroy();
  holder.replaceChildren();
  plot = new uPlot(options, columns, holder);
  plot.root.role = "img";
  plot.root.ariaLabel = "Response time and uptime";
  plot.over.append(tip);
  for (const type of ["pointerdown", "pointermove"]) plot.over.addEventListener(type, touch);
  holder.append(element("div", "zoom", closer, reset));
}

// Whether a label at this time would reach beyond the canvas.
function isCut(u, at) {
  const x = u.valToPos(at, "x", true) / uPlot.pxRatio;
  return x < 26 || x > u.width - 26;
}

function select(u) {
  const { left, width } = u.select;
  u.setSelect({ width: 0, height: 0 }, false);
  if (width > 0) zoomTo(u.posToVal(left, "x"), u.posToVal(left + width, "x"));
}

// The columns of a line for uPlot: its times, slowest checks and medians. A null separates two runs.
function table(line) {
  const rows = line.runs.flatMap((run) => [
    ...run.map((point) => [point.at, scaled(point.slowest), scaled(point.median)]),
    [run.at(-1).at + 0.5, null, null],
  ]);
  rows.sort((a, b) => a[0] - b[0]);
  return [0, 1, 2].map((column) => rows.map((row) => row[column]));
}

function update() {
  const fresh = holder.parentNode.dataset.chart;
  if (fresh === text) return;
  const shape = () => String(data?.lines.map((line) => line.class));
  const before = shape();
  text = fresh;
  data = JSON.parse(fresh);

  // uPlot draws no axes without data, so add the bounds of the window.
  const tables = [...data.lines.map(table), [[data.from, data.until]]];
  const columns = uPlot.join(tables, tables.map(() => [NULL_EXPAND, NULL_EXPAND, NULL_EXPAND]));
  if (shape() === before) plot.setData(columns, false);
  else create(columns);
  rescale();
}

if (holder) {
  update();
  document.addEventListener("refreshed", update);
  new ResizeObserver(() => plot.setSize(size())).observe(holder.parentNode);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
    create(plot.data);
    rescale();
  });
}
