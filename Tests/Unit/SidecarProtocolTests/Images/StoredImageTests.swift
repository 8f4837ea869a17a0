import Primitives
import Testing

@testable import Workloads

@Suite struct StoredImageTests {
    static var image: StoredImage {
        var image = StoredImage(
            name: "docker.io/library/web:1", digest: "sha256:" + String(repeating: "ab", count: 32))
        image.entrypoint = ["/entrypoint.sh"]
        image.command = ["serve", ""]
        image.environment = ["A=b", "PATH=/opt/bin"]
        image.user = "www-data"
        image.directory = "/srv"
        image.volumes = ["/data", "/var/cache/"]
        image.ports = ["80/tcp"]
        image.stopSignal = "SIGQUIT"
        image.healthCheck = HealthCheck(test: .command(["true"]))
        image.labels = ["a=b"]
        image.architecture = "amd64"
        image.bytes = 12
        image.arrived = 34
        image.hasOneOwner = true
        return image
    }

    @Test("what is kept of an image is read as it was written")
    func encoding() throws {
        #expect(try StoredImage(canonical: Self.image.encoded()) == Self.image)
        let plain = StoredImage(name: "x", digest: Self.image.digest)
        #expect(try StoredImage(canonical: plain.encoded()) == plain)
        #expect(plain.treeName == plain.hash && Self.image.treeName == plain.hash + ".one")
        // The digest becomes a path.
        let bad = StoredImage(name: "x", digest: "sha256:../../x")
        #expect(throws: VersionedCBORFields.DecodingFailure.self) {
            try StoredImage(canonical: bad.encoded())
        }
    }

    private func program(
        _ command: [String] = [], _ change: (inout ImageSettings) -> Void = { _ in }
    ) -> ImageProgramStartSettings {
        var settings = ImageSettings()
        change(&settings)
        return ImageProgramStartSettings(
            Self.image, settings, command: command, hostName: "web-1", home: "/var/www", terminal: "xterm")
    }

    @Test("entrypoint and command go together as docker has it")
    func words() {
        #expect(program().words == ["/entrypoint.sh", "serve", ""])
        #expect(program(["a"]).words == ["/entrypoint.sh", "a"])
        #expect(program { $0.entrypoint = ["sh", "-x"] }.words == ["sh", "-x"])
        #expect(program(["a"]) { $0.entrypoint = [""] }.words == ["a"])
        #expect(program { $0.entrypoint = [""] }.words.isEmpty)
    }

    @Test(
        "variables, directory, volumes and the signal that ends it are the configuration's before the image's"
    )
    func surroundings() {
        let usual = program()
        #expect(
            usual.environment == ["HOSTNAME=web-1", "HOME=/var/www", "TERM=xterm", "A=b", "PATH=/opt/bin"])
        #expect(usual.directory == "/srv" && usual.stopSignal == 3)
        #expect(usual.volumes == ["/data", "/var/cache"])
        let own = program {
            $0.environment = ["A=c=d", "HOME=/"]
            $0.directory = "www"
            $0.volumes = [Volume(.named("x"), at: "/data")]
            $0.stopSignal = "SIGRTMIN+3"
        }
        #expect(
            own.environment == ["HOSTNAME=web-1", "TERM=xterm", "PATH=/opt/bin", "A=c=d", "HOME=/"])
        #expect(own.directory == "/srv/www" && own.stopSignal == 37 && own.volumes == ["/var/cache"])
    }

    @Test("root has docker's usual capabilities, with more or fewer as it is said")
    func capabilities() {
        func bits(_ names: String...) -> UInt64 {
            var settings = ImageSettings()
            settings.capabilities = names
            return settings.capabilityBits
        }
        // As `docker run --rm alpine grep CapBnd /proc/self/status` has it.
        #expect(bits() == 0xA804_25FB)
        #expect(bits("NET_ADMIN", "-CHOWN") == 0xA804_35FA)
        #expect(bits("-ALL") == 0 && bits("-ALL", "KILL") == 1 << 5)
        #expect(bits("ALL") == 0x1FF_FFFF_FFFF && bits("ALL", "-CHOWN") == 0x1FF_FFFF_FFFE)
    }
}

@Suite struct ImageUserTests {
    private static let passwd = Array(
        """
        root:x:0:0:root:/r:/bin/sh
        # a comment
        www-data:x:33:33:www:/var/www:/x
        broken:x
        1000:x:7:8::/seven:/x

        """.utf8)
    private static let group = Array("root:x:0:\ntape:x:26:backup,www-data\nwww-data:x:33:www-data\n".utf8)

    private func user(_ text: String) throws -> ImageUser {
        try ImageUser(text, passwd: Self.passwd, group: Self.group)
    }

    @Test("a user is found by name or number, with the groups that the image gives it")
    func finds() throws {
        func check(_ text: String, _ userID: UInt32, _ groupID: UInt32, _ groups: [UInt32], _ home: String)
            throws
        {
            let user = try user(text)
            #expect(user.userID == userID && user.groupID == groupID, "\(text): \(user)")
            #expect(user.groups == groups && user.home == home, "\(text): \(user)")
        }
        try check("", 0, 0, [], "/r")
        try check("www-data", 33, 33, [26], "/var/www")
        try check("33", 33, 33, [26], "/var/www")
        try check("33:tape", 33, 26, [], "/var/www")
        try check("www-data:5", 33, 5, [], "/var/www")
        try check("4321", 4321, 0, [], "/")
        try check("4321:4322", 4321, 4322, [], "/")
        // A name of digits is a name first.
        try check("1000", 7, 8, [], "/seven")
        for text in ["nobody", "0:none", "-1"] {
            #expect(throws: ConfigurationError.self) { try user(text) }
        }
        #expect(try ImageUser("0", passwd: [], group: []).home == "/")
    }
}

enum ImageProperties {
    static let seeds: [[UInt8]] = [
        StoredImageTests.image.encoded(), Array("localhost:5000/shop/web:1.2".utf8),
        Array("www-data:x:33:33:www:/var/www:/x\n".utf8),
    ]

    /// A parsed image leads to a directory of its own, and survives encoding and parsing again.
    @Sendable static func image(_ bytes: [UInt8]) {
        guard let image = try? StoredImage(canonical: bytes) else { return }
        precondition((try? StoredImage(canonical: image.encoded())) == image)
        precondition(!image.treeName.contains("/"))
    }

    /// A name is the same image however it is written.
    @Sendable static func name(_ bytes: [UInt8]) {
        guard let name = try? ContainerImageName(parsing: String(decoding: bytes, as: UTF8.self)) else {
            return
        }
        precondition((try? ContainerImageName(parsing: name.shortName)) == name)
        precondition(!name.fullName.contains(" ") && !name.fullName.hasPrefix("-"))
    }

    /// A file of an image gives no rights that it doesn't name.
    @Sendable static func user(_ bytes: [UInt8]) {
        guard let user = try? ImageUser("www-data", passwd: bytes, group: bytes) else { return }
        precondition(!user.groups.contains(user.groupID) && !user.home.isEmpty)
    }
}
