/** Draws the summary as SVG: a pair of bars for each row, with Docker's always the same length. */
import type { Summary } from "./summary.ts";

const WIDTH = 840;
const MARGIN = 20;
const BARS_LEFT = 300;
const LONGEST_BAR = 400;
const TOP = 70;
const ROW_HEIGHT = 42;
const BAR_HEIGHT = 14;
const SKEIN_COLOR = "#0b62c4";
const DOCKER_COLOR = "#aab2bd";
const TITLE = "Skein and Docker Engine 28.5: shorter is better";

function text(x: number, y: number, content: string, style = ""): string {
  const escaped = content.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
  return `<text x="${x}" y="${y}"${style && ` style="${style}"`}>${escaped}</text>`;
}

function bar(x: number, y: number, length: number, color: string, label: string): string {
  const width = Math.max(1, Math.round(length));
  const shape = `<rect x="${x}" y="${y}" width="${width}" height="${BAR_HEIGHT}" rx="2" fill="${color}"/>`;
  return shape + text(x + width + 6, y + 11, label, "font-size:12px");
}

export function chartOf({ rows, caption }: Summary): string {
  const unit = LONGEST_BAR / Math.max(1, ...rows.map(({ ratio }) => Number(ratio)));
  const height = TOP + rows.length * ROW_HEIGHT + 30;
  const pairs = rows.flatMap(({ name, ours, theirs, ratio }, index) => {
    const y = TOP + index * ROW_HEIGHT;
    return [
      text(BARS_LEFT - 12, y + 20, name, "text-anchor:end"),
      bar(BARS_LEFT, y, unit * Number(ratio), SKEIN_COLOR, ours),
      bar(BARS_LEFT, y + BAR_HEIGHT + 2, unit, DOCKER_COLOR, theirs),
      text(WIDTH - MARGIN, y + 20, `× ${ratio}`, "text-anchor:end;font-weight:bold"),
    ];
  });
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${height}" role="img" font-family="sans-serif" font-size="14" fill="#1f2328">`,
    `<title>${TITLE}</title>`,
    `<rect width="${WIDTH}" height="${height}" rx="6" fill="#fff"/>`,
    text(MARGIN, 36, TITLE, "font-size:17px;font-weight:bold"),
    bar(WIDTH - 160, 24, BAR_HEIGHT, SKEIN_COLOR, "Skein"),
    bar(WIDTH - 84, 24, BAR_HEIGHT, DOCKER_COLOR, "Docker"),
    ...pairs,
    text(MARGIN, height - 14, caption.replaceAll("`", ""), "font-size:11px;fill:#59636e"),
    "</svg>\n",
  ].join("\n");
}
