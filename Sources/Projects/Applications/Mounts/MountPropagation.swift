// The meaning of compose's `propagation` and Kubernetes' `mountPropagation`.

enum MountPropagation {
    /// The mounts at the start, and no later ones.
    case none
    /// Later mounts of the host appear.
    case fromHost
    /// The program's own mounts should also reach the host.
    case bothWays

    init?(_ word: String) {
        switch word.lowercased() {
        case "", "private", "rprivate", "none": self = .none
        case "slave", "rslave", "hosttocontainer": self = .fromHost
        case "shared", "rshared", "bidirectional": self = .bothWays
        default: return nil
        }
    }

    /// How a bind differs from the original; nil if it doesn't.
    func difference(at target: String, isReadOnly: Bool) -> ComposeKey.Fate? {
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
