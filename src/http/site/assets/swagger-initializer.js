// Starts Swagger UI at /docs.

const METHODS = ['post', 'put', 'delete', 'get'];
/** Where the web UI keeps the token of this tab. */
const TOKEN = 'redlockd-token';

/** Sorts operations as they are used: one key before many, and acquire, extend, release, inspect. */
function rank(operation) {
  return (operation.get('path').endsWith('{key}') ? 0 : METHODS.length) + METHODS.indexOf(operation.get('method'));
}

/**
 * Parses the document, and gives its examples the first lease id that this tab received. Each
 * response has a new one, which could not release a lock that was acquired before a reload.
 */
function withLeaseIdOfTab(text) {
  const { example } = JSON.parse(text).paths['/locks/{key}'].post.parameters.find(({ name }) => name === 'Lease-Id');
  const leaseId = sessionStorage.getItem('redlockd-lease-id') ?? example;
  sessionStorage.setItem('redlockd-lease-id', leaseId);
  return JSON.parse(text.replaceAll(example, leaseId));
}

/** A plugin that makes Authorize and Logout apply to the whole tab, also after a reload. */
function sharedSignIn() {
  const authorize = (original) => (schemes) => {
    const token = schemes.token?.value?.trim();
    if (token && /^[!-~]+$/.test(token)) sessionStorage.setItem(TOKEN, token);
    return original(schemes);
  };
  const logout = (original) => (names) => {
    sessionStorage.removeItem(TOKEN);
    return original(names);
  };
  return { statePlugins: { auth: { wrapActions: { authorize, logout } } } };
}

document.documentElement.classList.toggle('dark-mode', matchMedia('(prefers-color-scheme: dark)').matches);

addEventListener('load', async () => {
  const spec = withLeaseIdOfTab(await (await fetch('openapi.json')).text());
  // The document has a relative URL, which tells the reader nothing.
  spec.servers[0].url = new URL(spec.servers[0].url, location).href.replace(/\/$/, '');
  spec.info.description = `**New here? Read [the guides](${new URL('README.md', location)}).** [The web UI](${new URL('..', location)}) lists the held locks.\n\n${spec.info.description}`;
  window.ui = SwaggerUIBundle({
    spec,
    dom_id: '#swagger-ui',
    deepLinking: true,
    tryItOutEnabled: true,
    validatorUrl: null,
    plugins: [sharedSignIn],
    onComplete: () => sessionStorage.getItem(TOKEN) && window.ui.preauthorizeApiKey('token', sessionStorage.getItem(TOKEN)),
    operationsSorter: (a, b) => rank(a) - rank(b),
  });
});
