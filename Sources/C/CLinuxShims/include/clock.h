// The system's clocks. adjtimex(2) is outside the module map of glibc, and Swift can't fill in a `sigevent`.
#pragma once

/// Whether something (an NTP daemon, the hypervisor) keeps the clock in step; -1 with errno.
int mesh_clock_is_kept(void);

/// Has the kernel kill this process at a time of CLOCK_BOOTTIME, in place of an earlier call's. 0, or -1 with errno.
int mesh_die_at(unsigned long long nanoseconds);
