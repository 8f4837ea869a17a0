// Durations that tests shorten by environment variables.

import Glibc
import Identity
import Primitives
import SidecarProtocol

enum TestDurations {
    static var leafLifetime: MonotonicTime.Duration { duration("MESH_LEAF_SECONDS", Limits.leafLifetime) }
    static var issuerLifetime: MonotonicTime.Duration {
        duration("MESH_ISSUER_SECONDS", Limits.issuerLifetime)
    }
    static var takeoverSilence: MonotonicTime.Duration {
        duration(ManagerTakeoverCheck.variable, Limits.takeoverSilence)
    }

    private static func duration(_ name: String, _ usual: MonotonicTime.Duration) -> MonotonicTime.Duration {
        usual.shortened(toSeconds: getenv(name).map { String(cString: $0) })
    }
}
