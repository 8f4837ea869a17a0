// What Swift can't reach on Linux: variadic calls, macros with casts, calls outside glibc's module map.
// Each header says which of these is its reason. Errors are -1 with errno, as in libc.
#pragma once
#include <stdint.h>
#include <sys/types.h>

#include "arguments.h"
#include "clock.h"
#include "control_groups.h"
#include "descriptors.h"
#include "held_dials.h"
#include "images.h"
#include "lent.h"
#include "listening.h"
#include "loop.h"
#include "mounts.h"
#include "multicast.h"
#include "namespace_probe.h"
#include "namespaces.h"
#include "pace.h"
#include "port_probe.h"
#include "processes.h"
#include "published.h"
#include "peer_process.h"
#include "refused_dials.h"
#include "relay.h"
#include "sidecar.h"
#include "resolver.h"
#include "sandbox.h"
#include "seccomp.h"
#include "standing.h"
#include "state.h"
#include "user_space_stack.h"
#include "volumes.h"
