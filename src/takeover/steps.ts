/** Runs the steps of a conversion, records each in the journal, and undoes the conversion if one fails. */
import { messageOf, SkeinError } from "../base/errors.ts";
import type { EngineControl } from "./engines/control.ts";
import type { SkeinInstallation } from "./engines/discovery.ts";
import type { Conversion, TakeoverJournal } from "./journal.ts";
import type { TakeoverOutput } from "./output.ts";

export interface TakeoverContext {
  readonly installation: SkeinInstallation;
  readonly docker: EngineControl;
  readonly skein: EngineControl;
  readonly journal: TakeoverJournal;
  /** The part of the journal for this direction. */
  readonly conversion: Conversion;
  readonly unlockKey: string | undefined;
  readonly out: TakeoverOutput;
  /** Makes the journal durable. */
  save(): void;
}

export interface TakeoverStep {
  /** Identifies the step in the journal. */
  readonly name: string;
  readonly title: string;
  /** Must be safe to repeat after an interruption at any point. */
  run(): Promise<void> | void;
  /** False if this host does not need the step. */
  readonly isNeeded?: boolean;
  /** Whether the step must run again although it has finished, because a reboot or the user may have reverted it. */
  readonly repeats?: () => boolean | Promise<boolean>;
  /** From this step on, the target engine may act as this node, so the source's state may be outdated. */
  readonly commits?: boolean;
}

export interface ConversionPlan {
  readonly steps: readonly TakeoverStep[];
  /** Returns to the source engine from any point before the commit. */
  undo(): readonly TakeoverStep[];
  /** Ends an undone conversion in the journal. */
  undone(): void;
}

type StepContext = Pick<TakeoverContext, "conversion" | "out" | "save">;

async function runSteps({ conversion, out, save }: StepContext, steps: readonly TakeoverStep[]): Promise<void> {
  const wasCommitted = conversion.committed;
  for (const step of steps) {
    const isDone = conversion.done.includes(step.name);
    if (step.isNeeded === false || (isDone && !(await step.repeats?.()))) continue;
    out.say(step.title);
    if (step.commits && !conversion.committed) {
      conversion.committed = true;
      save();
    }
    try {
      await step.run();
    } catch (error) {
      // If this command made the commit, it has seen the step fail, so an undo is still safe. If an earlier,
      // interrupted command made it, the target engine may have run for days.
      if (step.commits && !wasCommitted) conversion.committed = false;
      throw error;
    }
    if (!isDone) conversion.done.push(step.name);
    save();
  }
}

export async function undoConversion(ctx: StepContext, plan: ConversionPlan): Promise<void> {
  ctx.conversion.undoing = true;
  ctx.save();
  await runSteps(ctx, plan.undo());
  plan.undone();
}

/** Runs the plan, and undoes it if a step fails before the commit. `command` is what the user is told to repeat. */
export async function convert(ctx: StepContext, plan: ConversionPlan, command: string): Promise<void> {
  try {
    await runSteps(ctx, plan.steps);
  } catch (cause) {
    const failed = (hint: string) => {
      const own = cause instanceof SkeinError && cause.hint ? `${cause.hint}; ` : "";
      return new SkeinError("internal", messageOf(cause), { hint: own + hint, cause });
    };
    if (ctx.conversion.committed) throw failed(`fix the cause, then continue with ${command}`);
    ctx.out.say(`Failed: ${messageOf(cause)}`);
    await undoConversion(ctx, plan).catch((error) => {
      throw failed(`undoing it failed too (${messageOf(error)}); fix the cause, then finish with ${command}`);
    });
    throw failed("the conversion was undone, and this host runs its previous engine");
  }
}
