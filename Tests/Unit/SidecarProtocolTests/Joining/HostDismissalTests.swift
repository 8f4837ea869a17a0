import Orders
import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

@Suite("A host that is no longer one")
struct HostDismissalTests {
    private func dismissal(_ issuer: Certificate, _ view: ManagerFixture, revoked: Set<[UInt8]> = [])
        -> HostExclusionReason?
    {
        HostExclusionReason(of: issuer, DeploymentOrderVerifier(bundle: view.bundle, revoked: revoked))
    }

    @Test("a host is removed by the revocation of its own issuer, and of no other")
    func revoked() throws {
        let first = try ManagerFixture(1)
        let issuer = try first.issuer(7)
        #expect(dismissal(issuer, first) == nil)
        #expect(dismissal(issuer, first, revoked: [try first.issuer(8).signingKey.keyID]) == nil)
        #expect(dismissal(issuer, first, revoked: [issuer.signingKey.keyID]) == .removed)
    }

    @Test("the end of a root removes its host, and the hosts that it no longer certifies")
    func endedRoot() throws {
        var first = try ManagerFixture(1)
        var second = try first.admit(2)
        let kept = try first.issuer(7)
        try second.sign(.removal, first, keeping: [kept.signingKey.keyID])
        // The fixture's managers have their roots' keys for issuers, too.
        #expect(dismissal(try second.issuer(1), second) == .removed)
        #expect(dismissal(try first.issuer(8), second) == .removed)
        #expect(dismissal(kept, second) == nil)
        #expect(dismissal(try first.issuer(2), second) == nil)
    }

    @Test("managers that have removed each other both stay, and neither domain shows the other a policy")
    func eachOther() throws {
        var first = try ManagerFixture(1)
        var second = try first.admit(2)
        let before = second.bundle.roster.statements.map(\.encoded)
        try first.sign(.removal, second)
        #expect(!first.bundle.roster.wouldRemoveActiveManager(statements: before + [[1, 2]]))
        try second.sign(.removal, first)
        try first.hear(second)
        try second.hear(first)
        #expect(dismissal(try first.issuer(1), first) == nil)
        #expect(dismissal(try first.issuer(2), second) == nil)
        #expect(
            first.bundle.roster.wouldRemoveActiveManager(
                statements: second.bundle.roster.statements.map(\.encoded)))
    }
}
