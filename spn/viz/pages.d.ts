// The data that Python sends to the scripts of the pages. Only the type checker reads this file.

/** The answer of `Session.wait_for_state` in spn/cli/watch/session.py. */
interface PageState {
  version: number;
  panels: Record<string, Panel>;
  diagrams: Diagram[];
  controls: Control[];
  settings: [name: string, value: string][];
  measures: string[];
  distributions: string[];
  hasQuestions: boolean;
  run: Record<string, string>;
  plot: Plot;
  node: [model: number, name: string] | null;
  game: number | null;
}

interface Panel {
  html: string | null; // null if the page already has it
  data: Record<string, unknown> | null;
  command: string;
  isCurrent: boolean;
  isBusy: boolean;
  isAbsent?: boolean;
  isWaiting?: boolean; // for the answer to a question
  progress: string;
  error: string;
}

/** `DiagramOptions` in spn/cli/watch, with the instances that can be opened. */
interface Diagram {
  instances: string[];
  opened: string[];
  values: boolean;
  results: boolean;
}

/** `Control` in spn/cli/watch. */
interface Control {
  name: string;
  kind: "text" | "choice" | "bool" | "count" | "number";
  value: string;
  suffix: string;
  default: string;
  low: number | null;
  high: number | null;
  choices: string[];
  description: string;
  is_inherited: boolean;
}

/** `PlotOptions` in spn/cli/watch. */
interface Plot {
  measure: string;
  kind: "" | "parameter" | "time" | "distribution";
  parameter: string;
  values: string;
  limit: string;
}

/** The result of `describe_game` in spn/viz/tokengame/page.py. Standalone pages and notebooks add the optional fields. */
interface GameData {
  name: string;
  seed: number;
  unitless: boolean;
  places: { name: string; doc: string; initial: number }[];
  transitions: { name: string; node: string; timed: boolean; text: string }[];
  measures: { name: string; unit: string; doc: string }[];
  questions: string[]; // If there are any, the frames have no times or estimates.
  recording: { title: string; frames: Frame[]; ending: string } | null;
  svg?: string;
  table?: object;
  embedded?: boolean;
}

/** `Frame` in spn/viz/tokengame/frames.py. A game without times has null for its estimates. */
interface Frame {
  fired: number | null;
  chosen: boolean;
  taken: [place: number, tokens: number][];
  brought: [place: number, tokens: number][];
  time: number | null;
  marking: number[];
  able: number[];
  end: "final" | "dead" | "stuck" | "";
  clocks: [transition: number, active: number, remaining: [seconds: number | null, share: number][]][];
  counts: number[] | null;
  tokens: (number | null)[] | null;
  measures: (number | null)[] | null;
}
