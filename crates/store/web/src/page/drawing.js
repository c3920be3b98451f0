// The graph of a network, as a coordinator has laid it out: a card with live figures for each process.

import { bytes, compact, count, el, number, share, svg } from "./dom.js";

/** A card's least width, and how much taller it is than a box of the layout. */
const CARD_WIDTH = 176;
const CARD_STRETCH = 3.5;
/** Space above and below the cards, for their labels and the buttons. */
const CARD_MARGIN = 46;
/** How much narrower than in the layout the gaps between cards are. */
const GAP_SHRINK = 0.7;
/** How far a line bulges that starts and ends on the same side. */
const BULGE = 30;
/** The thinnest and the widest line. */
const STROKE = [1.25, 4];
const ZOOM = 1.25;
/** From this many boxes on, they show only names, and are repainted only after the view has rested for `REST_MS`. */
const MANY = 300;
const REST_MS = 150;
/** The largest initial scale. */
const SCALE_MAX = 1.25;

export class Drawing {
  #choose;
  #boxes = new Map();
  #lines = [];
  #size = { width: 1, height: 1 };
  #view = { x: 0, y: 0, scale: 1 };
  /** The view that was painted last. */
  #painted = this.#view;
  #rests = 0;

  /** `choose` is called with the id of a clicked box. `signal` ends the drawing's life. */
  constructor(choose, signal) {
    this.#choose = choose;
    this.content = svg("g");
    this.picture = svg("svg", { role: "group", "aria-label": "Processes and their connections" },
      svg("defs", {}, svg("marker", {
        id: "arrow", viewBox: "0 0 8 8", refX: 7, refY: 4, markerWidth: 10, markerHeight: 10,
        markerUnits: "userSpaceOnUse", orient: "auto",
      }, svg("path", { class: "arrow", d: "M0 0 L8 4 L0 8 z" }))), this.content);
    const button = (text, label, work) => el("button", { "aria-label": label, title: label, onclick: work }, text);
    this.element = el("div", { class: "drawing" }, this.picture, el("div", { class: "tools" },
      button("+", "Zoom in", () => this.#zoom(ZOOM)), button("−", "Zoom out", () => this.#zoom(1 / ZOOM)),
      button("Fit", "Fit to window", () => this.#fit())));
    this.#listen(signal);
  }

  /** Shows a response of `network/draw`. */
  draw(layout) {
    const { width, height, boxes, lines } = layout.boxes.length < MANY ? forCards(layout) : layout;
    this.#size = { width, height };
    this.#lines = lines.map((line) => {
      const title = svg("title");
      const element = svg("path", { class: "line", d: path(line.points), "marker-end": "url(#arrow)" }, title);
      return { ...line, element, title };
    });
    this.#boxes = new Map(boxes.map((box) => {
      const choose = () => this.#choose(box.id);
      const onkeydown = (event) => {
        if (!["Enter", " "].includes(event.key)) return;
        event.preventDefault();
        choose();
      };
      const element = svg("g", {
        class: "box", transform: `translate(${box.x} ${box.y})`, tabindex: 0, role: "button", "aria-label": box.id, onclick: choose, onkeydown,
      });
      return [box.id, { ...box, element }];
    }));
    this.content.replaceChildren(...[...this.#lines, ...this.#boxes.values()].map((it) => it.element));
    this.#fit();
  }

  /** Shows the processes of a diagnosis, by the ids of their boxes. */
  paint(processes) {
    const contents = this.#boxes.size < MANY ? card : plainBox;
    for (const [id, box] of this.#boxes) {
      const process = processes.get(id);
      if (!process) continue;
      const title = `${id}: ${description(process)}`;
      if (title === box.title) continue;
      box.title = title;
      box.element.setAttribute("class", `box ${process.finding?.level ?? ""}`);
      box.element.replaceChildren(svg("title", {}, title), ...contents(box, process).filter((it) => it));
    }
    const edges = this.#lines.map(({ from, to }) => processes.get(from)?.edges.get(to));
    const rates = this.#lines.map(({ rate }, at) => edges[at]?.byteRate ?? rate);
    const most = rates.reduce((one, other) => Math.max(one, other), 1);
    for (const [at, { from, to, element, title }] of this.#lines.entries()) {
      const edge = edges[at];
      element.setAttribute("stroke-width", (STROKE[0] + ((STROKE[1] - STROKE[0]) * rates[at]) / most).toFixed(2));
      element.classList.toggle("across", processes.get(from)?.partition.id !== processes.get(to)?.partition.id);
      element.classList.toggle("full", edge?.isFull === true);
      title.textContent = `${from} → ${to}: ${bytes(rates[at])}/s${edge
        ? `, ${compact(edge.rate)} msg/s, ${number(edge.inFlight)} in flight${edge.isFull ? " (backpressure)" : ""}` : " declared"}`;
    }
  }

  #fit() {
    // No taller than needed.
    const widthScale = Math.min(this.element.clientWidth / this.#size.width, SCALE_MAX);
    this.element.style.height = `${Math.max(180, this.#size.height * widthScale)}px`;
    const { clientWidth: width, clientHeight: height } = this.picture;
    const scale = Math.min(width / this.#size.width, height / this.#size.height, SCALE_MAX) || 1;
    this.#view = { scale, x: (width - this.#size.width * scale) / 2, y: (height - this.#size.height * scale) / 2 };
    this.#repaint();
  }

  #zoom(by, x = this.picture.clientWidth / 2, y = this.picture.clientHeight / 2) {
    const scale = Math.min(Math.max(this.#view.scale * by, 0.02), 8);
    const grown = scale / this.#view.scale;
    this.#view = { scale, x: x - (x - this.#view.x) * grown, y: y - (y - this.#view.y) * grown };
    this.#place();
  }

  /** Applies the view. A large graph moves as a bitmap, and is repainted when it rests. */
  #place() {
    if (this.#boxes.size < MANY) {
      this.#repaint();
      return;
    }
    const grown = this.#view.scale / this.#painted.scale;
    const [x, y] = [this.#view.x - this.#painted.x * grown, this.#view.y - this.#painted.y * grown];
    this.picture.style.transform = `translate(${x}px, ${y}px) scale(${grown})`;
    clearTimeout(this.#rests);
    this.#rests = setTimeout(() => this.#repaint(), REST_MS);
  }

  #repaint() {
    clearTimeout(this.#rests);
    const { x, y, scale } = this.#view;
    this.content.setAttribute("transform", `translate(${x} ${y}) scale(${scale})`);
    this.picture.style.transform = "";
    this.#painted = this.#view;
  }

  #listen(signal) {
    this.picture.addEventListener("wheel", (event) => {
      // Without the key, the wheel scrolls the page. A pinch sets it, too.
      if (!event.ctrlKey && !event.metaKey) return;
      event.preventDefault();
      const at = this.element.getBoundingClientRect();
      this.#zoom(event.deltaY < 0 ? ZOOM : 1 / ZOOM, event.clientX - at.left, event.clientY - at.top);
    }, { passive: false });
    let from = null;
    this.picture.addEventListener("pointerdown", (event) => {
      from = { x: event.clientX - this.#view.x, y: event.clientY - this.#view.y };
    });
    addEventListener("pointermove", (event) => {
      if (!from || !event.buttons) return;
      this.#view = { ...this.#view, x: event.clientX - from.x, y: event.clientY - from.y };
      this.#place();
    }, { signal });
    addEventListener("pointerup", () => {
      from = null;
    }, { signal });
  }
}

/** Stretches a layout so that its boxes have room for figures. The boxes of a column have the same x and width. */
function forCards({ width, boxes, lines }) {
  const columns = [...new Map(boxes.map((box) => [box.x, box.width]))];
  const toX = (x) => columns.reduce((sum, [left, own]) => {
    const passed = Math.min(Math.max((x - left) / own, 0), 1);
    return sum + passed * (Math.max(own + 24, CARD_WIDTH) - own * GAP_SHRINK);
  }, x * GAP_SHRINK);
  const ys = [...boxes.flatMap((box) => [box.y, box.y + box.height]), ...lines.flatMap((line) => line.points.filter((_, at) => at % 2))];
  const [top, bottom] = [Math.min, Math.max].map((extreme) => ys.reduce((one, other) => extreme(one, other), ys[0] ?? 0));
  const toY = (y) => CARD_MARGIN + (y - top) * CARD_STRETCH;
  return {
    width: toX(width),
    height: toY(bottom) + CARD_MARGIN,
    boxes: boxes.map((box) => ({ ...box, x: toX(box.x), y: toY(box.y), width: toX(box.x + box.width) - toX(box.x), height: box.height * CARD_STRETCH })),
    lines: lines.map((line) => ({ ...line, points: line.points.map((value, at) => (at % 2 ? toY(value) : toX(value))) })),
  };
}

/** Everything that a box shows, as text. */
function description({ partition, isMeasured, rate, backlog, busy, failures, blockedBy, finding }) {
  return [
    `partition ${partition.id} on ${partition.owner ?? "no worker"}`,
    isMeasured && `${compact(rate)} msg/s, backlog ${number(backlog)}, ${share(busy)} busy`,
    failures && count(failures, "failed message"),
    blockedBy.length && `backpressure from ${blockedBy.join(", ")}`,
    finding && `${finding.label}: ${finding.cause}`,
  ].filter((it) => it).join("\n");
}

function plainBox({ width, height, label }) {
  return [svg("rect", { class: "frame", width, height, rx: 4 }), svg("text", { class: "plain", x: 8, y: height / 2 + 4 }, label)];
}

function card({ width, height, label }, { partition, isMeasured, rate, backlog, busy = 0, failures, blockedBy, finding }) {
  const [left, right] = [12, width - 12];
  const text = (kind, x, y, ...content) => svg("text", { class: kind, x, y, "text-anchor": x === right ? "end" : null }, ...content);
  const known = (format, value) => (isMeasured ? format(value) : "–");
  const flag = finding?.label ?? (blockedBy.length ? "Backpressure" : null);
  return [
    svg("rect", { class: "frame", width, height, rx: 7 }),
    text("name", left, 19, label),
    text("rate", left, 44, known(compact, rate), svg("tspan", { class: "unit" }, " msg/s")),
    text("unit", right, 44, `${known(share, busy)} busy`),
    svg("rect", { class: "track", x: left, y: 52, width: right - left, height: 5, rx: 2 }),
    svg("rect", { class: "bar", x: left, y: 52, width: (right - left) * busy, height: 5, rx: 2 }),
    text("unit", left, 74, `backlog ${known(compact, backlog)}`),
    text(failures ? "unit failed" : "unit", right, 74, `${compact(failures)} failed`),
    text("unit", right, height + 13, `partition ${partition.id.split("/").at(-1)}`),
    finding && svg("rect", { class: "flag", y: -23, width: 16 + 7.2 * flag.length, height: 19, rx: 4 }),
    flag && text(finding ? "flag" : "unit", finding ? 8 : 2, finding ? -9 : -7, flag),
  ];
}

/** A path through the points, of curves that start and end horizontally. */
function path(points) {
  let [x, y] = points;
  let text = `M${x} ${y}`;
  for (let at = 2; at < points.length; at += 2) {
    const [toX, toY] = [points[at], points[at + 1]];
    const middle = x === toX ? x + BULGE : (x + toX) / 2;
    text += ` C${middle} ${y} ${middle} ${toY} ${toX} ${toY}`;
    [x, y] = [toX, toY];
  }
  return text;
}
