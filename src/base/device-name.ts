/** Names of devices: paths below /dev, and qualified names of the Container Device Interface (CDI). */

const SEGMENT = "[A-Za-z](?:[\\w.-]*[A-Za-z0-9])?";
const NAME = "[A-Za-z0-9](?:[\\w.:-]*[A-Za-z0-9])?";

/** Matches the kind of a CDI device: "vendor.com/class". */
export const cdiKindPattern = new RegExp(`^${SEGMENT}/${SEGMENT}$`);
export const cdiNamePattern = new RegExp(`^${NAME}$`);
const qualifiedPattern = new RegExp(`^${SEGMENT}/${SEGMENT}=${NAME}$`);

/** Whether the text is a qualified CDI name: "vendor.com/class=name". */
export const isCdiDevice = (text: string): boolean => qualifiedPattern.test(text);

/** Whether the text is a path below /dev in its shortest form, so that two equal paths are equal strings. */
export const isDevicePath = (text: string): boolean =>
  /^\/dev(?:\/[^/\s,]+)+$/.test(text) && !/\/\.\.?(?:\/|$)/.test(text);
