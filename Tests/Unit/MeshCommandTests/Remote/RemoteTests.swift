import Applications
import SeededInput
import Testing
import Workloads

@testable import Deployments
@testable import MeshCommand

@Suite("Projects for another host")
struct RemoteTests {
    @Test("a .dockerignore leaves out what docker leaves out")
    func ignored() {
        let ignored = DockerIgnoreRules(
            "# a comment\r\nnode_modules\n/build/\n**/*.log\n*.md\n!README.md\ndocs/**\n")
        for path in [
            "node_modules", "node_modules/a/b", "build/x", "a.log", "a/b/c.log", "NOTES.md", "docs/a",
        ] {
            #expect(ignored.isIgnored(path), "\(path)")
        }
        for path in ["", "src/node_modules", "README.md", "src/NOTES.md", "docs", "builder", "# a comment"] {
            #expect(!ignored.isIgnored(path), "\(path)")
        }
        #expect(
            !DockerIgnoreRules("*\n!src").isIgnored("src/main.c")
                && DockerIgnoreRules("*\n!src").isIgnored("other/main.c"))
    }

    @Test("a sent path stays relative to the project's directory, up to two levels above it")
    func places() {
        let project = SentProjectMetadata(
            name: "shop", namespace: "shop", words: [], origin: "/srv/a/code/deploy")
        #expect(project.remotePath(of: "/srv/a/code/deploy/conf/a") == "files/of/shop/conf/a")
        #expect(
            project.remotePath(of: "/srv/a/code") == "files/of"
                && project.remotePath(of: "/srv/a/b") == "files/b")
        #expect(project.remotePath(of: "/etc/passwd") == nil)
    }

    @Test(
        "a machine's name is never an option or a command",
        arguments: ["-oProxyCommand=x", "a b", "root@", "root@-x", "a;b", "$(x)", "a:0", "a:x", "", "ssh://"])
    func refused(text: String) {
        let failure = #expect(throws: (any Error).self) { try SSHHost(text) }
        #expect("\(failure as Any)".contains("is not a valid SSH destination"))
    }
}

@Suite struct SentProjectMutationTests {
    private static let property: Mutations.Property = (
        "sent-project",
        { bytes in
            if let request = try? ParsedProjectCommand(canonical: bytes) {
                precondition(
                    (try? ParsedProjectCommand(canonical: request.encoded()))?.encoded() == request.encoded())
            }
            guard let project = try? SentProjectMetadata(canonical: bytes) else { return }
            precondition(!project.directory.split(separator: "/").contains(".."))
            _ = DockerIgnoreRules(project.words.joined(separator: "\n")).isIgnored(project.origin)
        }
    )

    @Test("no damage to a sent project ends its reader, or leads out of its place")
    func mutations() throws {
        var project = SentProjectMetadata(
            name: "shop", namespace: "shop", words: ["**/a", "!a/[b"], origin: "/a/b")
        (project.variables, project.binds) = (["A": "b"], ["files/of/shop/data"])
        project.secrets[SecretCommand(["pass", "db"], in: "/a", for: "db")] = [1]
        let request = ParsedProjectCommand(
            verb: .run, options: [.local: [], .env: ["A=b"]], services: ["web"], command: ["a"], host: "b")
        try Mutations.check(
            "sent-project", of: [Self.property], from: [project.encoded(), request.encoded()])
    }
}
