// Reloads the page if a script or style sheet failed to load. Browsers abort requests when the machine's addresses change,
// as they do whenever a container starts.
const missing = (event) => event.target.matches?.("script, link[rel=stylesheet]") && setTimeout(() => location.reload(), 1000);
addEventListener("error", missing, { capture: true }); // these errors do not bubble
