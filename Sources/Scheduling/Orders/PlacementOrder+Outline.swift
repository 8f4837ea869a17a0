import Workloads

extension PlacementOrder {
    /// A redacted copy of this deployment order, for hosts that aren't allowed to read the full workload spec.
    package var outline: PlacementOrder {
        guard case .run(let spec, let isStopped, let turn) = subject else { return self }
        var outline = self
        outline.subject = .run(spec.unencryptedOutline(version: version), isStopped: isStopped, turn: turn)
        return outline
    }
}
