import Testing

@testable import Planning

@Suite("docker's leftovers after a migration")
struct LeftoverChoiceTests {
    private func choice(
        run: String = "first", users: [String] = ["1"], digest: String = "copied", meshHasIt: Bool = true
    ) -> DockerCleanupPlan {
        var container = DockerComposeContainer(id: "1", name: "shop-db-1", service: "db")
        container.run = run
        container.mounts = [.init(isVolume: true, source: "shop_data", target: "/data", isWritable: true)]
        return DockerCleanupPlan(
            containers: [container],
            volumes: [
                .init(name: "shop_data", users: users, digest: digest),
                .init(name: "shop_old", users: [], digest: nil),
            ],
            runs: ["first"],
            imports: [ImportedVolume(name: "shop_data", title: "shop/data", digest: "copied")],
            meshVolumes: meshHasIt ? ["shop/data"] : [])
    }

    @Test("only an imported volume is removed, with its container")
    func removal() {
        #expect(choice().removedVolumes == ["shop_data"])
        #expect(choice().removedContainers.map(\.id) == ["1"])
        #expect(choice().keptVolumes.map(\.reason) == [.notImported])
    }

    @Test("a volume that docker has used, or that mesh has lost, is kept with its container")
    func doubts() {
        let cases: [(DockerCleanupPlan, DockerCleanupPlan.ReasonToKeep)] = [
            (choice(run: "second"), .used), (choice(users: ["1", "2"]), .used),
            (choice(digest: "other"), .changed),
            (choice(meshHasIt: false), .lostInMesh(title: "shop/data")),
        ]
        for (choice, reason) in cases {
            #expect(choice.removedVolumes.isEmpty && choice.removedContainers.isEmpty)
            #expect(choice.keptVolumes.first?.reason == reason)
        }
    }
}
