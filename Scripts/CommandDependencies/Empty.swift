// `Scripts/build` names this target to build all that MeshCommand depends on. A target needs a file.
