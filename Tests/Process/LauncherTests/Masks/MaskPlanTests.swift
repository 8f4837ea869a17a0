import Testing

@testable import Launcher

@Suite("Mask plans")
struct MaskPlanTests {
    /// A file tree: real paths with their kinds, and links.
    private static let tree: [String: PathMaskPlan.PathFileType] = [
        "/run/mesh": .directory, "/run/dbus": .directory, "/run/user/1000": .directory,
        "/run/user/1000/mesh": .directory,
        "/run/docker.sock": .file, "/run/user/1000/podman.sock": .file, "/srv/adam/.config/mesh": .directory,
        "/srv/adam/web.yaml": .file, "/run/dbus/system_bus_socket": .file, "/srv/app.sock": .file,
        "/srv/adam/.config/mesh/web.yaml": .file,
    ]

    private static func look(_ path: String) -> (path: String, kind: PathMaskPlan.PathFileType)? {
        let real = path.hasPrefix("/var/run/") ? String(path.dropFirst(4)) : path
        return tree[real].map { (real, $0) }
    }

    private func plan(
        _ candidates: [String], file: String? = nil, sockets: [String] = []
    ) throws -> PathMaskPlan {
        try PathMaskPlan(
            candidates: candidates, configurationFile: file, sockets: sockets, look: MaskPlanTests.look)
    }

    @Test("what exists is masked once, by its real path, and nothing inside another mask")
    func directories() throws {
        let plan = try plan([
            "/run/user/1000/mesh", "/run/user/1000", "/run/dbus", "/var/run/dbus", "/run/nscd",
            "/run/docker.sock",
            "/var/run/docker.sock", "/run/user/1000/podman.sock",
        ])
        #expect(plan.directories == ["/run/dbus", "/run/user/1000"])
        #expect(plan.files == ["/run/docker.sock"])
        #expect(plan.binds.isEmpty)
    }

    @Test("the root directory is never masked")
    func rootDirectory() throws {
        let plan = try PathMaskPlan(candidates: ["/x"], configurationFile: nil, sockets: []) { _ in
            ("/", .directory)
        }
        #expect(plan.directories.isEmpty)
    }

    @Test("a mask hides what is below it, and no neighbour of a similar name")
    func hides() throws {
        let plan = try plan(["/run/mesh", "/run/docker.sock"])
        #expect(
            plan.isPathMasked("/run/mesh") && plan.isPathMasked("/run/mesh/a/b")
                && plan.isPathMasked("/run/docker.sock"))
        #expect(
            !plan.isPathMasked("/run/mesh2") && !plan.isPathMasked("/run")
                && !plan.isPathMasked("/run/docker.sock.old"))
    }

    @Test("a config file is read-only where it can be seen, and stays hidden under a mask")
    func configurationFile() throws {
        let seen = try plan(["/srv/adam/.config/mesh"], file: "/srv/adam/web.yaml")
        #expect(
            seen.binds == [
                PathMaskPlan.BindMount("/srv/adam/web.yaml", at: "/srv/adam/web.yaml", isReadOnly: true)
            ])
        #expect(try plan(["/srv/adam/.config/mesh"], file: "/srv/adam/.config/mesh/web.yaml").binds.isEmpty)
    }

    @Test("a socket is admitted through the mask that hides it")
    func sockets() throws {
        let bus = "/run/dbus/system_bus_socket"
        let admitted = try plan(["/run/dbus"], sockets: ["/var" + bus, "/srv/app.sock"])
        #expect(admitted.binds == [PathMaskPlan.BindMount(bus, at: bus, isReadOnly: false)])
        let failure = #expect(throws: LaunchFailure.self) { try plan([], sockets: ["/run/absent"]) }
        #expect(failure?.description.contains("/run/absent does not exist") == true)
    }

    @Test("the mask candidates include mesh's own directories and the host's session and daemon sockets")
    func candidates() {
        let user = PathMaskPlan.pathsToMask(
            meshDirectories: ["/a", "/b"], sessionDirectory: "/run/session", tmuxDirectories: ["/tmp/tmux-0"])
        for place in [
            "/a", "/b", "/run/session", "/run/user", "/tmp/tmux-0", "/run/mesh", "/run/dbus",
            "/run/nscd",
            "/run/systemd", "/run/screen", "/run/docker.sock", "/run/containerd", "/run/podman", "/run/crio",
            "/var/run/dbus", "/var/lib/mesh", "/etc/mesh", "/var/cache/mesh",
        ] { #expect(user.contains(place), "\(place)") }
    }
}
