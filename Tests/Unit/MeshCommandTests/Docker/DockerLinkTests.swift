import HostSupport
import SeededInput
import Testing

@testable import MeshCommand

@Suite("The docker link")
struct DockerLinkTests {
    private static let id = String(repeating: "0123456789abcdef", count: 4)

    private static var names: DockerNameIndex {
        var names = DockerNameIndex()
        names.containers = [
            .init(
                project: "shop", service: "db", instance: "shop/db.1", program: nil, id: id,
                names: ["shop-db-1"],
                doubtfulNames: [])
        ]
        names.volumes = [.init(project: "shop", title: "shop/data", names: ["shop_data"])]
        return names
    }

    private static func isRefused(_ line: String) -> Bool {
        DockerCommandLine(line.split(separator: " ").map(String.init)).flatMap(
            names.errorIfTargetsMeshResource) != nil
    }

    @Test(
        "a command that names a container or a volume of mesh is refused",
        arguments: [
            "stop -t 5 shop-db-1", "container rm -f /shop-db-1", "--log-level debug inspect 0123456789ab",
            "run --rm -v shop_data:/v alpine", "run -itvshop_data:/v:ro alpine",
            "create --volume=shop_data:/v alpine",
            "run -e A=b --mount type=volume,src=shop_data,dst=/v alpine",
            "run --volumes-from shop-db-1:ro alpine",
            "run --network container:shop-db-1 alpine",
            "run -v /var/lib/docker/volumes/shop_data/_data:/v alpine",
            "volume remove other shop_data", "volume ls -q -f name=shop", "ps -q --filter=name=^/shop-db",
            "ps -f label=com.docker.compose.project=shop", "ps -f label=com.docker.compose.service=db",
            "network connect proxy shop-db-1",
        ])
    func refusals(line: String) { #expect(Self.isRefused(line)) }

    @Test(
        "any other command goes to docker",
        arguments: [
            "stop shop-db-10", "inspect 0123", "run alpine tar -v shop_data:/v", "run -v shop_data alpine",
            "run -e shop_data:/v alpine", "build -t shop-db-1 .", "ps -a", "ps -f name=blog", "volume prune",
            "ps -f label=com.docker.compose.service=db -f label=com.docker.compose.project=blog",
            "info",
        ])
    func others(line: String) { #expect(!Self.isRefused(line)) }

    @Test("the names arrive unchanged from another machine")
    func transfer() {
        let received = DockerNameIndex(Self.names.json)
        #expect(received.containers == Self.names.containers && received.volumes == Self.names.volumes)
    }

    @Test("mutated command lines are parsed without a crash")
    func mutations() throws {
        let property: Mutations.Property = (
            "docker-words", { _ = Self.isRefused(String(decoding: $0, as: UTF8.self)) }
        )
        let lines = [
            "-H unix:///a run -itv shop_data:/v --mount=src=a,dst=/b --net container:a alpine",
            "container exec -e A=b -it shop-db-1 sh", "cp -a shop-db-1:/a b", "ps -fname=^shop(-|_)db",
        ]
        try Mutations.check(
            "docker-words", of: [property], from: lines.map { Array($0.utf8) }, rounds: Mutations.rounds / 10)
    }

    @Test("docker's image is taken only if docker got it after mesh got its own")
    func newerImages() {
        let own = ImageComparisonInfo(content: [.text("a")], created: 100, named: 200)
        func verdict(_ layer: String, created: Int, named: Int?) -> ImageComparisonInfo.ImageImportDecision {
            ImageComparisonInfo(content: [.text(layer)], created: created, named: named).importDecision(
                comparedTo: own)
        }
        #expect(verdict("a", created: 300, named: 300) == .keep)
        #expect(verdict("b", created: 300, named: nil) == .take)
        #expect(verdict("b", created: 50, named: 300) == .take)
        #expect(verdict("b", created: 150, named: nil) == .warn)
        #expect(verdict("b", created: 50, named: 150) == .keep)
    }
}
