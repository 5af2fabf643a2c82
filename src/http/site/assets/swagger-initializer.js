// Starts Swagger UI at /docs.

const METHODS = ['post', 'put', 'delete', 'get'];

/** Sorts operations as they are used: one key before many, and acquire, extend, release, inspect. */
function rank(operation) {
  return (operation.get('path').endsWith('{key}') ? 0 : METHODS.length) + METHODS.indexOf(operation.get('method'));
}

document.documentElement.classList.toggle('dark-mode', matchMedia('(prefers-color-scheme: dark)').matches);

addEventListener('load', async () => {
  const spec = await (await fetch('openapi.json')).json();
  // The document has a relative URL, which tells the reader nothing.
  spec.servers[0].url = new URL(spec.servers[0].url, location).href.replace(/\/$/, '');
  spec.info.description = `**New here? Read [the guides](${new URL('README.md', location)}).**\n\n${spec.info.description}`;
  window.ui = SwaggerUIBundle({
    spec,
    dom_id: '#swagger-ui',
    deepLinking: true,
    tryItOutEnabled: true,
    validatorUrl: null,
    operationsSorter: (a, b) => rank(a) - rank(b),
  });
});
