import Workloads

extension PlacementOrder {
    /// A redacted copy of the order, for hosts that aren't allowed to read its full spec.
    package var outline: PlacementOrder {
        guard case .run(let spec, let isStopped, let turn) = subject else { return self }
        var outline = self
        outline.subject = .run(spec.publicOutline(version: version), isStopped: isStopped, turn: turn)
        return outline
    }
}
