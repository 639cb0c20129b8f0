/** What a build will do, known whole before its first step runs. */
import type { BaseImage } from "../../runtime/types.ts";
import type { ImageDraft } from "./image-config.ts";
import type { RunMount } from "./mounts.ts";
import type { Platform } from "./platform.ts";

export interface FoundImage extends BaseImage {
  readonly id: string;
  /** In full form. */
  readonly reference: string;
  readonly platform: Platform;
}

/** Where files come from. */
export type Origin =
  | { readonly kind: "context"; readonly name: string }
  | { readonly kind: "stage"; readonly stage: StagePlan }
  | { readonly kind: "image"; readonly image: FoundImage }
  | { readonly kind: "nothing" };

export interface PlannedMount extends RunMount {
  readonly origin: Origin;
}

export interface RunWork {
  readonly kind: "run";
  readonly args: readonly string[];
  /** "NAME=value": those of the image, and the arguments that the stage has declared. */
  readonly env: readonly string[];
  readonly cwd: string;
  readonly user: string;
  readonly mounts: readonly PlannedMount[];
  readonly network: "default" | "none" | "host";
  readonly insecure: boolean;
  /** A here-document that names its own interpreter: a file to be run. */
  readonly script?: { readonly path: string; readonly content: string };
}

export interface CopyWork {
  readonly kind: "copy";
  /** As ADD does it. */
  readonly add: boolean;
  readonly origin: Origin;
  readonly sources: readonly string[];
  readonly documents: readonly { readonly name: string; readonly content: string }[];
  /** Absolute; a slash at its end counts. */
  readonly dest: string;
  readonly chown: string;
  readonly chmod: string;
  readonly link: boolean;
  readonly parents: boolean;
  readonly exclude: readonly string[];
  readonly checksum: string;
  readonly keepGitDir: boolean;
  readonly unpack: boolean | undefined;
}

/** WORKDIR makes its directory. */
export interface DirectoryWork {
  readonly kind: "directory";
  readonly path: string;
  readonly user: string;
}

export type Work = RunWork | CopyWork | DirectoryWork;

export interface StepPlan {
  readonly id: string;
  /** As BuildKit shows it. */
  readonly name: string;
  /** The same without its platform: as the cache calls it, and the image. */
  readonly description: string;
  /** As it is written, on one line. */
  readonly text: string;
  readonly lines: { readonly first: number; readonly last: number };
  /** Absent: it changes the configuration only. */
  readonly work?: Work;
  /** Its place in the history of the image. */
  readonly entry: number | undefined;
}

export interface StagePlan {
  readonly index: number;
  /** "build", or "stage-0" where it has no name. */
  readonly name: string;
  readonly platform: Platform;
  readonly base:
    | { readonly kind: "nothing" }
    | { readonly kind: "stage"; readonly stage: StagePlan }
    | { readonly kind: "image"; readonly image: FoundImage };
  readonly from: StepPlan;
  readonly steps: readonly StepPlan[];
  /** Its arguments, as they are in the end. */
  readonly args: ReadonlyMap<string, string>;
  /** What the image of this stage will say of itself. */
  readonly draft: ImageDraft;
}

export interface BuildPlan {
  readonly target: StagePlan;
  /** Of the image; the steps of the target may run on another one. */
  readonly platform: Platform;
  /** ARG before the first FROM. */
  readonly args: readonly StepPlan[];
  /** Those that are needed, in their order. */
  readonly stages: readonly StagePlan[];
  /** Arguments that the client gave and nobody asked for. */
  readonly unused: readonly string[];
  /** Paths that are taken from each context, "" being the main one; undefined for all of it. */
  readonly used: ReadonlyMap<string, readonly string[] | undefined>;
}
