// `Scripts/build-debug --launch` names this target to build the executables that it depends on. A target needs a file.
