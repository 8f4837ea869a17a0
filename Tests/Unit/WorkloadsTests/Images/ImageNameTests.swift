import Primitives
import Testing

@testable import Workloads

@Suite struct ImageNameTests {
    @Test(
        "a name is what docker takes it for, and is written as people write it",
        arguments: [
            ("nginx", "docker.io/library/nginx:latest", "nginx:latest"),
            ("nginx:1.27", "docker.io/library/nginx:1.27", "nginx:1.27"),
            ("docker.io/nginx", "docker.io/library/nginx:latest", "nginx:latest"),
            ("index.docker.io/library/nginx", "docker.io/library/nginx:latest", "nginx:latest"),
            ("docker://shop/web_2", "docker.io/shop/web_2:latest", "shop/web_2:latest"),
            ("localhost/x", "localhost/x:latest", "localhost/x:latest"),
            ("localhost:5000/a/b.c--d:T-1", "localhost:5000/a/b.c--d:T-1", "localhost:5000/a/b.c--d:T-1"),
            ("GHCR.io/a/b", "ghcr.io/a/b:latest", "ghcr.io/a/b:latest"),
            // Another registry's without its own.
            ("docker.io/localhost/x", "docker.io/localhost/x:latest", "docker.io/localhost/x:latest"),
            ("docker.io/library/a/b", "docker.io/library/a/b:latest", "library/a/b:latest"),
            ("[::1]:5000/x", "[::1]:5000/x:latest", "[::1]:5000/x:latest"),
        ])
    func reads(text: String, full: String, familiar: String) throws {
        let name = try ContainerImageName(parsing: text)
        #expect(name.fullName == full && name.reference == full && name.shortName == familiar)
        // Both spellings parse to the same image.
        #expect(try ContainerImageName(parsing: name.shortName) == name)
        #expect(try ContainerImageName(parsing: name.fullName) == name)
    }

    @Test("a digest stands before a tag, and a registry of this host is known for one")
    func digests() throws {
        let digest = "sha256:" + String(repeating: "0a", count: 32)
        let both = try ContainerImageName(parsing: "nginx:1.27@" + digest)
        #expect(both.reference == "docker.io/library/nginx@" + digest && both.tag == "1.27")
        #expect(try ContainerImageName(parsing: "nginx@" + digest).tag == nil)
        for text in ["localhost:5000/x", "localhost/x", "127.0.0.2:5000/x", "[::1]:5000/x"] {
            #expect(try ContainerImageName(parsing: text).hasLocalRegistry, "\(text)")
        }
        for text in [
            "nginx", "localhost.example/x", "10.0.0.1:5000/x", "127.example.com/x",
            "127.0.0.1.example.com:5000/x",
        ] {
            #expect(try !ContainerImageName(parsing: text).hasLocalRegistry, "\(text)")
        }
    }

    @Test(
        "an invalid image name is refused with its reason",
        arguments: [
            ("", "it is empty"), ("Nginx", "write nginx"), ("a b", "a-z, 0-9"), ("a//b", "a-z, 0-9"),
            ("x:", "invalid tag"), ("x:-a", "invalid tag"), ("x@sha256:12", "invalid digest"),
            ("https://hub.docker.com/_/nginx", "it is a URL"), ("-x", "a-z, 0-9"),
            ("a..b/c", "invalid registry"), ("Shop/web", "write shop/web"),
        ])
    func refuses(text: String, reason: String) {
        let error = #expect(throws: ConfigurationError.self) { try ContainerImageName(parsing: text) }
        #expect(error?.description.contains(reason) == true, "\(String(describing: error))")
    }

    @Test("a name may be as long as its limit, and no longer")
    func length() throws {
        let rest = "docker.io/library/:latest".utf8.count
        let longest = String(repeating: "a", count: Limits.imageNameBytesMaximum - rest)
        #expect(try ContainerImageName(parsing: longest).repository == "library/" + longest)
        #expect(throws: ConfigurationError.self) { try ContainerImageName(parsing: longest + "a") }
    }
}
