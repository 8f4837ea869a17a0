import Identity

extension ManagerRoster {
    /// Whether a peer's statements remove a manager that is one here. That peer is then in the other one of two domains,
    /// whose managers have removed each other.
    package func isDisputed(by offered: [[UInt8]]) -> Bool {
        offered.compactMap { try? ManagerStatement(canonical: $0) }.contains {
            $0.kind == .removal && isActive($0.subject)
        }
    }
}
