/** Returns a variable of the environment without the white space around it. An empty one counts as unset. */
export function variable(name: string): string | undefined {
  return process.env[name]?.trim() || undefined;
}

/** Returns the trimmed items of a list with commas, without the empty ones. */
export function splitList(list = ""): string[] {
  return list
    .split(",")
    .map((item) => item.trim())
    .filter(Boolean);
}
