/** Schedules with their ticks, computed without the cron library. */
export const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];

export interface Calendar {
  readonly label: string;
  /** The ticks of the UTC day that begins at this time. */
  readonly ticksOn: (day: number) => number[];
}

/** Central Europe changes its clocks at 01:00 UTC on the last Sundays of March and October. */
function lastSunday(day: number, month: number): number {
  const end = new Date(Date.UTC(new Date(day).getUTCFullYear(), month, 0));
  return end.getTime() - end.getUTCDay() * DAY;
}

export const calendars: readonly Calendar[] = [
  {
    label: "CRON_TZ=Europe/Berlin 30 2 * * *",
    ticksOn(day) {
      if (day === lastSunday(day, 3)) return [day + HOUR];
      return [day + (day > lastSunday(day, 3) && day <= lastSunday(day, 10) ? 30 : 90) * MINUTE];
    },
  },
  {
    label: "*/20 12 * * MON",
    ticksOn: (day) => (new Date(day).getUTCDay() === 1 ? [0, 20, 40].map((at) => day + 12 * HOUR + at * MINUTE) : []),
  },
];

export function ticksOf({ ticksOn }: Calendar, after: number, until: number): number[] {
  const ticks: number[] = [];
  for (let day = after - (after % DAY); day <= until; day += DAY) ticks.push(...ticksOn(day));
  return ticks.filter((at) => at > after && at <= until);
}
