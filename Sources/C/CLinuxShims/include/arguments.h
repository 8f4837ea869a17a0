// This process's arguments, byte for byte, where the kernel has put them. Swift makes text of them, and looks for
// them below the environment, which a preloaded library may have moved.
#pragma once

/// The program's own name first; ends with NULL.
char **mesh_arguments(void);
