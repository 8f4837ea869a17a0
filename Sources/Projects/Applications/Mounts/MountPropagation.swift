// A mount propagation mode, from compose's `propagation` or Kubernetes' `mountPropagation`.

enum MountPropagation {
    /// The container sees only the mounts that exist when it starts.
    case none
    /// Mounts that the host adds later also appear in the container.
    case fromHost
    /// Like `fromHost`, and the program's own mounts are also meant to propagate to the host.
    case bothWays

    init?(_ word: String) {
        switch word.lowercased() {
        case "", "private", "rprivate", "none": self = .none
        case "slave", "rslave", "hosttocontainer": self = .fromHost
        case "shared", "rshared", "bidirectional": self = .bothWays
        default: return nil
        }
    }

    /// Returns how mesh's bind mount deviates from the requested propagation, or nil if it doesn't.
    func deviationFromRequestedMode(at target: String, isReadOnly: Bool) -> ComposeKey.Handling? {
        guard self != .none else { return nil }
        if isReadOnly {
            return .otherwise(
                "\(target) is read-only, so later host mounts don't appear in it: they would be writable"
            )
        }
        guard self == .bothWays else { return nil }
        return .otherwise(
            "\(target) shows the host's later mounts, but the program's own mounts don't reach the host")
    }
}
