// Starts Swagger UI at /docs.

const METHODS = ['post', 'put', 'delete', 'get'];

/** Sorts operations as they are used: one key before many, and acquire, extend, release, inspect. */
function rank(operation) {
  return (operation.get('path').endsWith('{key}') ? 0 : METHODS.length) + METHODS.indexOf(operation.get('method'));
}

/** Parses the document, and gives its examples this lease id, which outlasts a reload. */
function withLeaseId(text, leaseId) {
  const { example } = JSON.parse(text).paths['/locks/{key}'].post.parameters.find(({ name }) => name === 'Lease-Id');
  return JSON.parse(text.replaceAll(example, leaseId));
}

/** Returns a plugin that makes Authorize and Logout apply to the whole tab. */
function sharedSignIn(session) {
  const authorize = (original) => (schemes) => {
    const entered = session.tokenIn(schemes.token?.value ?? '');
    if (!entered) return original(schemes);
    if (session.token === null) session.addToken(entered);
    else if (entered !== session.token) session.changeToken(entered);
    return original({ ...schemes, token: { ...schemes.token, value: entered } });
  };
  const logout = (original) => (names) => {
    session.changeToken(null);
    return original(names);
  };
  return { statePlugins: { auth: { wrapActions: { authorize, logout } } } };
}

/** A plugin that lets Execute do nothing during a request. A disabled button would lose the focus. */
const enabledExecute = {
  wrapComponents: {
    execute: (Original, { React }) => (props) => {
      const specActions = props.disabled ? { ...props.specActions, execute() {} } : props.specActions;
      return React.createElement(Original, { ...props, specActions, disabled: false });
    },
  },
};

// Swagger UI opens each link in a new tab, which would have a sign-in of its own.
addEventListener('click', ({ target }) => {
  const link = target.closest('a');
  if (link?.origin === location.origin) link.removeAttribute('target');
});

document.documentElement.classList.toggle('dark-mode', matchMedia('(prefers-color-scheme: dark)').matches);

addEventListener('load', async () => {
  const session = await import('../page/session.js');
  const spec = withLeaseId(await (await fetch('openapi.json')).text(), session.leaseId);
  // The document has a relative URL, which tells the reader nothing.
  spec.servers[0].url = new URL(spec.servers[0].url, location).href.replace(/\/$/, '');
  spec.info.description = `**New here? Read [the guides](${new URL('README.md', location)}).** [The web UI](${new URL('..', location)}) lists the held locks.\n\n${spec.info.description}`;
  window.ui = SwaggerUIBundle({
    spec,
    dom_id: '#swagger-ui',
    deepLinking: true,
    tryItOutEnabled: true,
    validatorUrl: null,
    plugins: [sharedSignIn(session), enabledExecute],
    onComplete: () => session.token && window.ui.preauthorizeApiKey('token', session.token),
    operationsSorter: (a, b) => rank(a) - rank(b),
  });
});
