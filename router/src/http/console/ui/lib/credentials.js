// The bearer token and the key that the pages send, if there are any.
//
// A browser keeps its storage by origin, but one proxy can serve several clusters. So the names have the console's path.

const TOKEN = `wardlock.token ${location.pathname}`;
/** The key from the address that `wardlock console` prints. It is worthless once that process has ended. */
const KEY = `wardlock.key ${location.pathname}`;

export function credentialHeaders() {
  const [token, key] = [storedToken(), localStorage.getItem(KEY)];
  return { ...(token && { authorization: `Bearer ${token}` }), ...(key && { "wardlock-console-key": key }) };
}

export function isSignedIn() {
  return storedToken() !== null;
}

/**
 * Calls `forget` and loads the page again when another tab changes the token that this one uses.
 * @param {() => void} forget
 */
export function followOtherTabs(forget) {
  // Wardlock 0.6.0 remembered a token for the whole origin, and no sign-out would remove that one.
  localStorage.removeItem("wardlock.token");
  addEventListener("storage", ({ key }) => {
    if ((key !== TOKEN && key !== null) || sessionStorage.getItem(TOKEN) !== null) return;
    forget();
    location.reload();
  });
}

/**
 * Loads the page again, so that nothing that was read with another identity stays.
 * @param {string} token
 * @param {boolean} remember Whether other tabs and later visits use it, too.
 */
export function signIn(token, remember) {
  forgetToken();
  (remember ? localStorage : sessionStorage).setItem(TOKEN, token);
  location.reload();
}

export function signOut() {
  forgetToken();
  location.reload();
}

/** Stores the key from the address and removes it there, so that the address is safe to share. */
export function takeKeyFromAddress() {
  const key = /^#key=(\w+)$/.exec(location.hash)?.[1];
  if (key === undefined) return;
  forgetToken();
  localStorage.setItem(KEY, key);
  history.replaceState(null, "", "#/");
}

function storedToken() {
  return sessionStorage.getItem(TOKEN) ?? localStorage.getItem(TOKEN);
}

function forgetToken() {
  sessionStorage.removeItem(TOKEN);
  localStorage.removeItem(TOKEN);
}
