// Lets loadScript find a file in the node's directory too, if the current folder lacks it.
loadScript = (function (load, nodeDirectory) {
  function isMissing(error) {
    return /^could not read file .*no such file/i.test(error.message);
  }
  return function (file) {
    var missing;
    var paths = String(file)[0] === "/" ? [file] : [file, nodeDirectory + "/" + file];
    for (var i = 0; i < paths.length; i++) {
      try {
        return load(paths[i]);
      } catch (error) {
        if (!isMissing(error)) throw error;
        missing = missing || error;
      }
    }
    throw new Error(missing.message + '; a node in a container sees only its own files, so give it --exec "$(cat FILE)"');
  };
})(loadScript, /*NODE_DIRECTORY*/);
