type Parameter = string | number | boolean | readonly string[] | undefined;

/** A template tag that percent-encodes the names in a path, slashes included. */
export function route(parts: TemplateStringsArray, ...names: string[]): string {
  let path = parts[0] ?? "";
  for (const [index, name] of names.entries()) {
    if (typeof name !== "string" || name === "") {
      throw new TypeError(`a name must be a string that is not empty, but is ${JSON.stringify(name)}`);
    }
    // Unescaped, `/leader/election/resign` would be a campaign in the election `resign`.
    path += (name === "election" ? "%65lection" : encodeURIComponent(name)) + parts[index + 1];
  }
  return path;
}

export function instancePath(service: string, instanceId: string): string {
  return route`/services/${service}/instances/${instanceId}`;
}

/** Adds a query to a path. An array repeats its parameter, and `undefined` leaves it out. */
export function withQuery(path: string, parameters: Record<string, Parameter>): string {
  const pairs: string[] = [];
  for (const [key, values] of Object.entries(parameters)) {
    if (values === undefined || values === null) continue;
    for (const value of Array.isArray(values) ? values : [values]) pairs.push(`${key}=${encodeURIComponent(value)}`);
  }
  return pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
}
