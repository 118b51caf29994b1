// Keeps the site's files, so that it opens offline. The offline client keeps the user's data, and this file never sees it.
const CACHE = "site";
const PAGE = self.registration.scope;

self.addEventListener("install", (event) => event.waitUntil(storeSite()));

self.addEventListener("fetch", (event) => {
  const { url, mode } = event.request;
  if (url.startsWith(`${PAGE}assets/`))
    event.respondWith(loadAsset(event.request));
  else if (mode === "navigate" && url.split(/[?#]/)[0] === PAGE)
    event.respondWith(loadPage(event));
});

/** An asset's name has its hash, so a stored one is never outdated. */
async function loadAsset(request) {
  return (await caches.match(request, { ignoreVary: true })) ?? fetch(request);
}

/** Prefers the network, so that a new version appears immediately. */
async function loadPage(event) {
  try {
    const response = await fetch(event.request);
    event.waitUntil(storeSite());
    return response;
  } catch {
    return (await caches.match(PAGE)) ?? Response.error();
  }
}

/** Stores the page after its assets, so that an interrupted update leaves the previous version complete. */
async function storeSite() {
  // `npm run build` lists the files in assets.json.
  const [page, manifest] = await Promise.all(
    [PAGE, "assets.json"].map((url) => fetch(url, { cache: "no-cache" })),
  );
  if (!page.ok) throw new Error(`the page has the status ${page.status}`);
  const wanted = new Set(
    Object.values(await manifest.json())
      .flatMap(({ file, css = [], assets = [] }) => [file, ...css, ...assets])
      // Every current browser prefers the WOFF2 version of a font.
      .filter((path) => !/\.(ttf|woff)$/.test(path))
      // kalam-link needs this file only if WebAssembly is forbidden.
      .filter((path) => !path.includes("converted-core"))
      .map((path) => PAGE + path),
  );
  const cache = await caches.open(CACHE);
  const stored = (await cache.keys()).map(({ url }) => url);
  await cache.addAll([...wanted].filter((url) => !stored.includes(url)));
  await cache.put(PAGE, page);
  for (const url of stored)
    if (url !== PAGE && !wanted.has(url)) await cache.delete(url);
}
