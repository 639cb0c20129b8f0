/** The dashboard's JSON in terms of Grafana's own types, which do not cover the Prometheus data source. */
import type { Dashboard, DataQuery, GraphFieldConfig, Panel } from "@grafana/schema";
import type { Options as StatOptions } from "@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen";
import type { Options as TimeSeriesOptions } from "@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen";

/** The JSON form of a type: an enum member becomes its string or number. */
type Json<T> = T extends string
  ? `${T}`
  : T extends number
    ? number
    : T extends (infer Each)[]
      ? Json<Each>[]
      : T extends object
        ? { [Key in keyof T]: Json<T[Key]> }
        : T;

type Defaults = NonNullable<Panel["fieldConfig"]>["defaults"];

interface PanelOf<Options, Custom> extends Omit<Panel, "options" | "fieldConfig" | "targets"> {
  options?: Partial<Options>;
  fieldConfig: { defaults: Omit<Defaults, "custom"> & { custom?: Custom }; overrides: [] };
  targets: (DataQuery & { expr: string; legendFormat?: string })[];
}

export type Head = Json<Omit<Dashboard, "panels">>;

export interface Panels {
  stat: Json<PanelOf<StatOptions, Record<string, never>>>;
  timeseries: Json<PanelOf<TimeSeriesOptions, GraphFieldConfig>>;
}
