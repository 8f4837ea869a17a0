// Durations that tests shorten by environment variables.

import Glibc
import Identity
import Primitives
import SidecarProtocol

enum EnvironmentOverridableDurations {
    static var leafLifetime: MonotonicTime.Duration {
        durationFromEnvironment("MESH_LEAF_SECONDS", default: Limits.leafLifetime)
    }
    static var issuerLifetime: MonotonicTime.Duration {
        durationFromEnvironment("MESH_ISSUER_SECONDS", default: Limits.issuerLifetime)
    }
    static var takeoverSilence: MonotonicTime.Duration {
        durationFromEnvironment(ManagerTakeoverCheck.variable, default: Limits.takeoverSilence)
    }

    private static func durationFromEnvironment(_ name: String, default usual: MonotonicTime.Duration)
        -> MonotonicTime.Duration
    {
        usual.applyingShorterOverride(seconds: getenv(name).map { String(cString: $0) })
    }
}
