/**
 * Draws a grid of many items on one canvas, since a thousand DOM elements would cost more than the rest of the page.
 * Only changed cells are repainted. The grid is an ARIA listbox with arrow key navigation, and the selected item is
 * described above it.
 */
import { useEffect, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Grid } from "../task-layout.ts";

export type Colours = Readonly<Record<"well" | "warn" | "bad" | "link" | "ink" | "soft" | "line" | "raised", string>>;

export interface CanvasGridContent<G extends Grid> {
  readonly label: string;
  readonly count: number;
  /** Computes the layout for a canvas width. */
  readonly gridFor: (width: number) => G;
  /** Returns the values that an item's appearance depends on. The item is repainted when one of them changes. */
  readonly about: (at: number) => readonly unknown[];
  /** Paints one item at the origin. */
  readonly paint: (pen: CanvasRenderingContext2D, at: number, grid: G, colours: Colours) => void;
  readonly say: (at: number) => string;
  readonly open: (at: number) => void;
}

const names = {
  well: "--well",
  warn: "--warn-fill",
  bad: "--bad",
  link: "--link",
  ink: "--ink",
  soft: "--soft",
  line: "--line",
  raised: "--raised",
};

const isSame = (a: readonly unknown[] | undefined, b: readonly unknown[]) =>
  a?.length === b.length && b.every((value, at) => value === a[at]);

/** Creates a painter that repaints only changed cells. `invalidate` forces a full repaint. */
function painter<G extends Grid>(canvas: HTMLCanvasElement, pen: CanvasRenderingContext2D) {
  let drawn: (readonly unknown[])[] = [];
  let grid: G | undefined;
  let colours: Colours;
  const begin = (next: G, count: number) => {
    drawn = [];
    const height = Math.ceil(count / next.columns) * next.height;
    const style = getComputedStyle(canvas);
    colours = Object.fromEntries(
      Object.entries(names).map(([name, property]) => [name, style.getPropertyValue(property).trim()]),
    ) as Colours;
    canvas.style.height = `${height}px`;
    // Match the device pixel ratio.
    canvas.width = Math.round(canvas.clientWidth * devicePixelRatio);
    canvas.height = Math.round(height * devicePixelRatio);
    pen.scale(devicePixelRatio, devicePixelRatio);
    pen.font = `500 12px ${style.fontFamily}`;
    pen.textBaseline = "top";
  };
  return {
    invalidate: () => {
      grid = undefined;
    },
    draw: ({ about, count, gridFor, paint }: CanvasGridContent<G>) => {
      const next = gridFor(canvas.clientWidth);
      const { columns, width, height } = next;
      const isOther = !grid || !isSame(Object.values(grid), Object.values(next));
      if (isOther || Math.ceil(count / columns) !== Math.ceil(drawn.length / columns)) begin(next, count);
      grid = next;
      for (let at = 0; at < Math.max(count, drawn.length); at++) {
        const now = at < count ? about(at) : [];
        if (isSame(drawn[at], now)) continue;
        drawn[at] = now;
        pen.save();
        pen.translate((at % columns) * width, Math.floor(at / columns) * height);
        pen.clearRect(0, 0, width, height);
        if (at < count) paint(pen, at, next, colours);
        pen.restore();
      }
      drawn.length = count;
    },
  };
}

const steps: Readonly<Record<string, (columns: number, count: number) => number>> = {
  ArrowLeft: () => -1,
  ArrowRight: () => 1,
  ArrowUp: (columns) => -columns,
  ArrowDown: (columns) => columns,
  Home: (_, count) => -count,
  End: (_, count) => count,
};

export function CanvasGrid<G extends Grid>(props: CanvasGridContent<G>) {
  const { count, gridFor, label, open, say } = props;
  const id = useId();
  const canvas = useRef<HTMLCanvasElement>(null);
  const current = useRef(props);
  current.current = props;
  const draw = useRef(() => {});
  const [width, setWidth] = useState(0);
  const [chosen, choose] = useState(0);
  /** True while an item is hovered or focused, which is when it is outlined and described. */
  const [isShown, show] = useState(false);
  const at = Math.min(chosen, count - 1);
  const frame = useRef<HTMLSpanElement>(null);
  const isByKey = useRef(false);
  useLayoutEffect(() => {
    if (isByKey.current) frame.current?.scrollIntoView({ block: "nearest" });
    isByKey.current = false;
  }, [at]);
  useLayoutEffect(() => {
    const picture = canvas.current;
    const pen = picture?.getContext("2d");
    if (!picture || !pen) return;
    const own = painter<G>(picture, pen);
    draw.current = () => own.draw(current.current);
    const repaint = () => {
      own.invalidate();
      draw.current();
    };
    const resized = new ResizeObserver(() => setWidth(picture.clientWidth));
    resized.observe(picture);
    setWidth(picture.clientWidth);
    const scheme = matchMedia("(prefers-color-scheme: dark)");
    scheme.addEventListener("change", repaint);
    return () => {
      resized.disconnect();
      scheme.removeEventListener("change", repaint);
    };
  }, []);
  useEffect(() => draw.current());
  const grid = gridFor(width);
  const pointedAt = ({ currentTarget, clientX, clientY }: MouseEvent) => {
    const { left, top } = (currentTarget as HTMLElement).getBoundingClientRect();
    const column = Math.floor((clientX - left) / grid.width);
    const found = Math.floor((clientY - top) / grid.height) * grid.columns + column;
    return column < grid.columns && found < count ? found : undefined;
  };
  return (
    <>
      <p class="said soft" aria-hidden="true">
        {isShown ? say(at) : "Hover over a node, or select one with the arrow keys."}
      </p>
      <div
        class="picture"
        role="listbox"
        tabIndex={0}
        aria-label={label}
        aria-activedescendant={id}
        onFocus={() => show(true)}
        onBlur={() => show(false)}
        onMouseMove={(event) => {
          const found = pointedAt(event);
          if (found !== undefined) choose(found);
          show(found !== undefined);
        }}
        onMouseLeave={({ currentTarget }) => show(currentTarget === document.activeElement)}
        onClick={(event) => {
          const found = pointedAt(event);
          if (found !== undefined) open(found);
        }}
        onKeyDown={(event) => {
          const step = steps[event.key];
          if (event.key === "Enter") open(at);
          if (!step) return;
          event.preventDefault();
          const next = at + step(grid.columns, count);
          // Arrow keys stop at the edges, whereas Home and End are clamped to the first and last item.
          const isEnd = event.key === "Home" || event.key === "End";
          if (isEnd || (next >= 0 && next < count)) choose(Math.max(0, Math.min(count - 1, next)));
          isByKey.current = true;
        }}
      >
        <span aria-hidden="true">
          <canvas ref={canvas} />
        </span>
        <span
          ref={frame}
          id={id}
          role="option"
          tabIndex={-1}
          aria-selected={isShown}
          aria-posinset={at + 1}
          aria-setsize={count}
          class={isShown ? "at shown" : "at"}
          style={{
            left: `${(at % grid.columns) * grid.width}px`,
            top: `${Math.floor(at / grid.columns) * grid.height}px`,
            width: `${grid.width - grid.gap}px`,
            height: `${grid.height - grid.gap}px`,
          }}
        >
          <span class="unseen">{say(at)}</span>
        </span>
      </div>
    </>
  );
}
