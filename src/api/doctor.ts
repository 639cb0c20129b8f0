/** The routes of `skein doctor`. */
import type { Engine } from "../engine/types.ts";
import { json } from "./http/reply.ts";
import { type ApiRoute, route } from "./http/router.ts";

export function doctorRoutes({ doctor }: Engine): ApiRoute[] {
  return [
    route("GET", "/skein/v1/doctor", async ({ signal }) => json(await doctor.report(signal))),
    route("GET", "/skein/v1/doctor/facts", async () => json(await doctor.facts())),
  ];
}
