// Draws rates over the plain lines that came with the page, in the reader's time zone.
/* global uPlot */
"use strict";
(() => {
  const HEIGHT = 150;
  /** @type {{ root: HTMLElement, setData(points: number[][]): void, destroy(): void } | null} */
  let chart = null;

  /** @param {string} name */
  const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
  /** @typedef {(plot: unknown, low: number, high: number) => number[]} Range */
  /** @type {Range} */
  const fromZero = (_plot, _low, high) => [0, high * 1.1 || 1];
  /** @type {(plot: unknown, value: number | null) => string} */
  const rate = (_plot, value) => (value === null ? "–" : `${value}/s`);

  /** @param {boolean} anew */
  function draw(anew) {
    const place = document.getElementById("chart");
    const given = document.getElementById("chart-points")?.dataset;
    if (!place || !given?.points) return;
    const points = JSON.parse(given.points);
    if (chart && !anew && place.contains(chart.root)) return chart.setData(points);
    /** @type {Range} */
    const period = (_plot, first) => {
      const last = JSON.parse(document.getElementById("chart-points")?.dataset.points ?? "[[]]")[0].at(-1) ?? first;
      return [last - Number(given.seconds), last];
    };
    const axis = { stroke: colour("muted"), grid: { stroke: colour("soft"), width: 1 }, ticks: { show: false } };
    const dots = { show: points[0].length < 2 };
    chart?.destroy();
    place.replaceChildren();
    chart = new uPlot({
      width: place.clientWidth,
      height: HEIGHT,
      cursor: { drag: { x: false, y: false } },
      axes: [
        { ...axis, values: "{HH}:{mm}", space: 90, size: 24, incrs: [60, 120, 300, 3600, 7200, 14400, 21600, 43200] },
        { ...axis, size: 48 },
        { ...axis, size: 56, side: 1, scale: "depth", grid: { show: false } },
      ],
      scales: { x: { range: period }, y: { range: fromZero }, depth: { range: fromZero } },
      series: [
        { label: "at", value: "{HH}:{mm}:{ss}" },
        ...[["in", "put"], ["out", "left"], ["failed", "failed"]].map(([label, name]) => ({ label, stroke: colour(name), width: 1.5, value: rate, points: dots })),
        { label: "depth", stroke: colour("muted"), width: 1, dash: [4, 3], scale: "depth", points: { show: false } },
      ],
    }, points, place);
  }

  document.addEventListener("htmx:after:swap", () => draw(false));
  addEventListener("resize", () => draw(true));
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => draw(true));
  draw(true);
})();
