// Shows the caller's identity, and takes a bearer token.

import { caller } from "../lib/access.js";
import { isSignedIn, signIn, signOut } from "../lib/credentials.js";
import { h } from "../lib/dom.js";
import { capitalize } from "../lib/format.js";
import { inform } from "../parts/dialog.js";
import { heading, scrollable, sheet } from "../parts/layout.js";
import { name, prose, status } from "../parts/text.js";

/** @param {Resource<Api.Caller>} refused A caller that the nodes do not accept, or that has no rule. */
export function signInPage({ data, error }) {
  const reason = error
    ? prose(capitalize(error.message))
    : ["No rule gives ", name(data?.identity ?? ""), " any right."];
  const isFirstVisit = !isSignedIn() && !error;
  return h(
    "div",
    { class: "sign-in" },
    heading("Sign in", "This cluster needs to know who you are."),
    sheet(
      !isFirstVisit && h("p", { class: "notice warn", "data-key": "reason" }, status("warn", reason)),
      tokenForm(),
      h(
        "p",
        { class: "quiet" },
        prose(
          "An administrator makes a token with `wardlock access token create NAME`. To use your certificate instead, run `wardlock console`.",
        ),
      ),
      isSignedIn() && h("button", { type: "button", onclick: signOut }, "Forget the current token"),
    ),
  );
}

export function identityButton() {
  const { data } = caller();
  if (!data?.identity || data.rules?.length === 0) return null;
  const { identity, rules } = data;
  const show = () =>
    inform(
      "Your identity",
      [
        h("p", {}, h("strong", {}, name(identity)), rules ? " has these rights:" : " is not restricted."),
        rules && h("div", { class: "panel" }, scrollable("Rights", h("pre", {}, rules.join("\n")))),
        tokenForm(),
      ],
      isSignedIn() && h("button", { type: "button", onclick: signOut }, "Sign out"),
    );
  return h(
    "button",
    { type: "button", title: "Your identity", "data-key": "identity", onclick: show },
    name(identity, 24),
  );
}

function tokenForm() {
  // A header cannot carry other characters.
  const pattern = "\\s*[!-~]+\\s*";
  const token = h("input", { type: "password", name: "token", required: true, pattern, autocomplete: "off" });
  return h(
    "form",
    { class: "token-form", onsubmit: submit },
    h("label", { class: "field" }, "Bearer token or JWT", token),
    h("label", {}, h("input", { type: "checkbox", name: "remember" }), " Remember it in this browser"),
    h("button", { type: "submit", class: "primary" }, "Sign in"),
  );
}

/** @param {SubmitEvent & {target: HTMLFormElement}} event */
function submit(event) {
  event.preventDefault();
  const fields = new FormData(event.target);
  signIn(String(fields.get("token")).trim(), fields.has("remember"));
}
