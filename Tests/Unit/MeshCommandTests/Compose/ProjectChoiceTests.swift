import Applications
import Identity
import SeededInput
import Testing
import Workloads

@testable import Planning

@Suite("The project that a command means")
struct ProjectChoiceTests {
    private func earlier(_ namespace: String) -> KnownProject {
        KnownProject(namespace: namespace, specs: [], recorded: nil)
    }

    @Test(
        "two names never share a namespace, and a name keeps its namespace",
        arguments: 1...20 as ClosedRange<UInt64>)
    func separation(seed: UInt64) throws {
        let long = String(repeating: "a", count: 70)
        let spellings = [
            "my_app", "my-app", "My.App", "myapp", "my__app", "my-app_", "блог", "商店", long, long + "b",
        ]
        var random = SplitMix(state: seed)
        var projects: [KnownProject] = []
        var namespaces: [String: String] = [:]
        for _ in 0..<30 {
            let spelling = spellings[Int(random.next() % UInt64(spellings.count))]
            let identity = try ProjectIdentityResolver(writtenName: spelling).resolveProjectIdentity(
                among: projects)
            let former = namespaces.updateValue(
                identity.namespace, forKey: ComposeProjectIdentity.effectiveName(forWrittenName: spelling))
            #expect(former ?? identity.namespace == identity.namespace, "\(spelling)")
            #expect(WorkloadName.isDNSLabel(identity.namespace))
            if former == nil { projects.append(KnownProject(identity, .recorded)) }
        }
        #expect(Set(namespaces.values).count == namespaces.count, "\(namespaces)")
    }

    @Test(
        "names that differ only in non-Latin letters don't share a project, and the existing one keeps its namespace"
    )
    func nonLatinLetters() throws {
        let shop = KnownProject(ComposeProjectIdentity(writtenName: "магазин-prod"), .recorded)
        #expect(throws: PlanRefusal.self) {
            try ProjectIdentityResolver(writtenName: "склад-prod").resolveProjectIdentity(among: [shop])
        }
        for spelling in ["магазин-prod", "Магазин-prod", "prod"] {
            #expect(
                try ProjectIdentityResolver(writtenName: spelling).resolveProjectIdentity(among: [shop])
                    == shop.identity)
        }
        #expect(
            try ProjectIdentityResolver(writtenName: "блог").resolveProjectIdentity(among: [
                earlier("workload")
            ])
            .namespace
                == "workload")
    }

    @Test("a project that an earlier release has named after a link's target keeps its namespace")
    func linkTarget() throws {
        var choice = ProjectIdentityResolver(writtenName: "current", typedDirectory: "/srv/current")
        choice.resolved = .init(name: "102", directory: "/srv/releases/102")
        choice.otherReleases = ["100", "101"].map { .init(name: $0, directory: "/srv/releases/\($0)") }
        #expect(try choice.resolveProjectIdentity(among: []).namespace == "current")
        let identity = try choice.resolveProjectIdentity(among: [earlier("101")])
        #expect(identity.namespace == "101" && identity.name == "current")
        #expect(
            try choice.resolveProjectIdentity(among: [earlier("101"), earlier("102")]).namespace == "102")
        #expect(throws: PlanRefusal.self) {
            try choice.resolveProjectIdentity(among: [earlier("100"), earlier("101")])
        }

        var other = KnownProject(
            ComposeProjectIdentity(namespace: "201", name: "current", writtenName: "201", followsLinks: true),
            .recorded)
        (other.typedDirectory, choice.linkTarget) = ("/blog/current", "/srv/releases/102")
        #expect(try choice.resolveProjectIdentity(among: [earlier("101"), other]).namespace == "101")
        #expect(try choice.resolveProjectIdentity(among: [other]).namespace == "current")

        let remote = [identity, ComposeProjectIdentity(writtenName: "current")].map {
            KnownProject($0, .recorded)
        }
        #expect(throws: PlanRefusal.self) { try choice.resolveProjectIdentity(among: remote) }
    }

    @Test("a new version beside a link's former target doesn't start empty unasked")
    func versions() throws {
        var choice = ProjectIdentityResolver(writtenName: "crm", typedDirectory: "/srv/crm")
        (choice.resolved, choice.linkTarget) = (
            .init(name: "crm-1.1", directory: "/srv/crm-1.1"), "/srv/crm-1.1"
        )
        #expect(throws: PlanRefusal.self) { try choice.resolveProjectIdentity(among: [earlier("crm-1-0")]) }
        #expect(
            try choice.resolveProjectIdentity(among: [earlier("wiki-1-0"), earlier("101")]).namespace == "crm"
        )
    }
}
