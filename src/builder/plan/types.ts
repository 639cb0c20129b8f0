/** The build plan, which is complete before the first step runs. */
import type { BaseImage } from "../../runtime/types.ts";
import type { ImageDraft } from "./image-config.ts";
import type { RunMount } from "./mounts.ts";
import type { Platform } from "./platform.ts";

export interface FoundImage extends BaseImage {
  readonly id: string;
  /** The fully qualified reference. */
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
  /** "NAME=value" entries from the image and from the stage's declared arguments. */
  readonly env: readonly string[];
  readonly cwd: string;
  readonly user: string;
  readonly mounts: readonly PlannedMount[];
  readonly network: "default" | "none" | "host";
  readonly insecure: boolean;
  /** A here-document with a shebang line, which is executed as a file. */
  readonly script?: { readonly path: string; readonly content: string };
}

export interface CopyWork {
  readonly kind: "copy";
  /** Whether ADD semantics apply. */
  readonly add: boolean;
  readonly origin: Origin;
  readonly sources: readonly string[];
  readonly documents: readonly { readonly name: string; readonly content: string }[];
  /** An absolute path. A trailing slash is significant. */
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

/** WORKDIR creates its directory. */
export interface DirectoryWork {
  readonly kind: "directory";
  readonly path: string;
  readonly user: string;
}

export type Work = RunWork | CopyWork | DirectoryWork;

export interface StepPlan {
  readonly id: string;
  /** The name as BuildKit displays it. */
  readonly name: string;
  /** The name without the platform, used in the cache and the image. */
  readonly description: string;
  /** The instruction as it is written in the Dockerfile, joined into one line. */
  readonly text: string;
  readonly lines: { readonly first: number; readonly last: number };
  /** Absent if the step only changes the configuration. */
  readonly work?: Work;
  /** The step's index in the image history. */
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
  /** The final values of the stage's arguments. */
  readonly args: ReadonlyMap<string, string>;
  /** The image configuration of this stage. */
  readonly draft: ImageDraft;
}

export interface BuildPlan {
  readonly target: StagePlan;
  /** The image's platform. The target's steps may run on another one. */
  readonly platform: Platform;
  /** ARG before the first FROM. */
  readonly args: readonly StepPlan[];
  /** The required stages, in Dockerfile order. */
  readonly stages: readonly StagePlan[];
  /** Build arguments that the client passed and the Dockerfile does not use. */
  readonly unused: readonly string[];
  /** The paths used from each context ("" is the main context); undefined means all. */
  readonly used: ReadonlyMap<string, readonly string[] | undefined>;
}
