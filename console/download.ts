/** Saves text as a file on the user's computer. */
export function download(name: string, parts: string[]): void {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  const link = Object.assign(document.createElement("a"), { href: url, download: name, target: "_blank" });
  link.click();
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}
