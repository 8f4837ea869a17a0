import Workloads

extension PlacementOrder {
    /// The same order for hosts that may not read it.
    package var outline: PlacementOrder {
        guard case .run(let spec, let isStopped, let turn) = subject else { return self }
        var outline = self
        outline.subject = .run(spec.outline(version: version), isStopped: isStopped, turn: turn)
        return outline
    }
}
