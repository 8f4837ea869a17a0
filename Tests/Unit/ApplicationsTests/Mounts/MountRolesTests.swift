import Applications
import Identity
import Testing
import Workloads

@Suite("Roles of mounts")
struct MountRolesTests {
    private var surroundings: MountRoleAssigner.HostAndDeploymentFacts {
        var surroundings = MountRoleAssigner.HostAndDeploymentFacts()
        surroundings.stateDirectory = "/var/lib/mesh"
        surroundings.kind = { $0.hasSuffix(".conf") ? .file : $0.hasSuffix("/pipe") ? .special : .directory }
        return surroundings
    }

    private func service(
        _ name: String = "db", _ volumes: [String], in directory: String = "/srv/u/shop",
        namespace: String = "shop",
        declared: [String] = [], _ change: (inout PlacementSettings) -> Void = { _ in }
    ) throws -> MountRoleAssigner.Service {
        var configuration = WorkloadConfiguration(
            workload: try WorkloadName(namespace: namespace, name: name))
        configuration.image.name = "box"
        configuration.image.volumes = try volumes.map(ConfigurationGrammar.parseVolume)
        var spec = WorkloadSpec(
            workload: configuration.workload, configuration: [], source: directory + "/compose.yaml",
            directory: directory)
        spec.compiled = configuration.encoded()
        change(&spec.placement)
        var service = MountRoleAssigner.Service(spec: spec, configuration: configuration)
        service.declared["box"] = declared
        return service
    }

    /// The order that an apply of the service would leave.
    private func standing(_ service: MountRoleAssigner.Service) throws -> WorkloadSpec {
        var spec = service.spec
        spec.mounts = try MountRoleAssigner([service], surroundings).mounts[0].filter(\.needsExplicitRole)
        return spec
    }

    @Test(
        "the first rule that fits gives the role",
        arguments: [
            ("data:/x", Mount.StorageRole.data), ("data:/x:ro", .data), ("./db:/x", .data),
            ("/etc/pihole:/x", .data),
            ("./app.conf:/x", .data), ("/run/media/u/disk:/x", .data), ("/var/log/app:/x", .data),
            ("./app.conf:/x:ro", .carried), ("./html:/x:ro", .project), ("/srv/html:/x:ro", .host),
            ("/var/log/app:/x:ro", .host),
            ("/etc:/x", .host),
            ("/dev/dri:/x", .host), ("/srv/pipe:/x", .host), ("/:/x", .host), (".:/x", .local),
            ("/srv/u:/x", .local),
            ("/var/lib/mesh/volumes:/x", .local),
        ])
    func roles(volume: String, role: Mount.StorageRole) throws {
        #expect(
            try MountRoleAssigner([service("db", [volume])], surroundings).mounts[0].map(\.role) == [role])
    }

    @Test(
        "a project's directory stays where programs write into it, where it is too large, and beside hosts of earlier releases"
    )
    func projectDirectories() throws {
        #expect(
            try MountRoleAssigner([service("db", [".:/app:ro", "./db:/db"])], surroundings).mounts[0].map(
                \.role)
                == [.host, .data])
        var (large, mixed) = (surroundings, surroundings)
        large.obstacleToTravel = { _ in "it is large" }
        mixed.movesAll = false
        for other in [large, mixed] {
            #expect(
                try MountRoleAssigner([service("db", ["./html:/x:ro"])], other).mounts[0].map(\.role) == [
                    .host
                ])
        }
    }

    @Test("an image's volume is data of one instance, and each instance's own among several")
    func instances() throws {
        let one = try MountRoleAssigner(
            [service("db", ["x:/covered"], declared: ["/covered", "/data"])], surroundings
        ).mounts[0]
        #expect(one.map(\.volume) == ["", "db_data"])
        for count in [PlacementSettings.InstanceCount.number(2), .eachHost] {
            let roles = try MountRoleAssigner(
                [service("db", ["./a:/a"], declared: ["/data"]) { $0.count = count }], surroundings)
            #expect(roles.mounts[0].map(\.role) == [count == .eachHost ? .instance : .data, .instance])
        }
        let taken = try MountRoleAssigner(
            [service("db", ["db_data:/other"], declared: ["/data"])], surroundings)
        #expect(taken.mounts[0][1].volume.hasPrefix("db_data."))
    }

    @Test("different services in two directories keep their own binds, in every checkout and after down")
    func separateDirectories() throws {
        var here = surroundings
        here.kind = { $0.hasSuffix(".yaml") ? .file : .directory }
        func apply(_ name: String, in directory: String) throws -> String {
            let applied = try service(name, ["./data:/data"], in: directory)
            var spec = applied.spec
            spec.mounts = try MountRoleAssigner([applied], here).mounts[0]
            here.standing = here.standing.filter { $0.workload != spec.workload } + [spec]
            here.storedVolumes.insert(spec.qualifiedName(ofVolume: spec.mounts[0].volume))
            return spec.mounts[0].volume
        }
        let (first, second) = (try apply("wiki", in: "/srv/wiki"), try apply("mail", in: "/srv/mail"))
        #expect(first != second)
        #expect(try [apply("wiki", in: "/srv/wiki"), apply("mail", in: "/srv/mail")] == [first, second])
        #expect(try [apply("mail", in: "/opt/mail"), apply("wiki", in: "/opt/wiki")] == [second, first])
        #expect(try apply("renamed", in: "/opt/mail") == second)
        here.standing = []
        #expect(try [apply("mail", in: "/srv/mail"), apply("wiki", in: "/srv/wiki")] == [second, first])

        here.standing.removeFirst()
        here.kind = { $0.hasPrefix("/srv/wiki") ? .missing : .directory }
        #expect(try apply("renamed", in: "/srv/moved") == first)
    }

    @Test("nested binds are one volume, with their readers, and every checkout gives it the same name")
    func nested() throws {
        func mounts(in directory: String) throws -> [Mount] {
            let services = [
                try service(
                    "web", ["./data/www:/www:ro", "./data/a.conf:/a:ro", "./database:/b"], in: directory),
                try service("db", ["./data:/data"], in: directory),
            ]
            return Array(try MountRoleAssigner(services, surroundings).mounts.joined())
        }
        let here = try mounts(in: "/srv/u/shop")
        #expect(here.map(\.subpath) == ["/www", "/a.conf", "", ""] && here.allSatisfy { $0.role == .data })
        #expect(Set(here.map(\.volume)).count == 2 && here[0].volume.hasPrefix("bind-data-"))
        #expect(try mounts(in: "/opt/shop").map(\.volume) == here.map(\.volume))
    }

    @Test("a standing bind keeps its volume for a narrower mount, and a wider one is reported")
    func standingBinds() throws {
        var surroundings = surroundings
        surroundings.standing = [try standing(service("db", ["./data/db:/db"]))]
        let volume = surroundings.standing[0].mounts[0].volume
        let narrow = try MountRoleAssigner(
            [service("db", ["./data/db/16:/db"], in: "/opt/shop")], surroundings)
        #expect(
            narrow.mounts[0].map { [$0.volume, $0.subpath] } == [[volume, "/16"]] && narrow.absorbed.isEmpty)
        #expect(
            try MountRoleAssigner([service("db", ["./data:/db"])], surroundings).absorbed == [
                volume: "/srv/u/shop/data"
            ])
    }

    @Test(
        "another project's data, writers on several hosts and an earlier release each keep a bind from being moved"
    )
    func otherOrders() throws {
        var surroundings = surroundings
        let own = try service("db", ["/srv/db/logs:/db"])
        surroundings.standing = [try standing(service("app", ["/srv/db:/x"], namespace: "other"))]
        #expect(try MountRoleAssigner([own], surroundings).mounts[0][0].role == .local)
        surroundings.standing = [own.spec]
        surroundings.running[own.spec.workload] = ["a", "b"]
        #expect(try MountRoleAssigner([own], surroundings).mounts[0][0].role == .shared)
        surroundings.running = [:]
        surroundings.movesAll = false
        #expect(try MountRoleAssigner([own], surroundings).mounts[0][0].role == .pinned)
    }

    @Test("an exception holds for its source in all services, and one that can't hold is refused")
    func exceptions() throws {
        let marked = try service("db", ["/mnt/nas:/media", "cache:/cache"]) {
            $0.data.exceptions.shared = ["/media"]
            $0.data.exceptions.scratch = ["cache"]
        }
        let roles = try MountRoleAssigner(
            [marked, service("web", ["/mnt/nas/films:/films", "cache:/c"])], surroundings)
        #expect(roles.mounts.map { $0.map(\.role) } == [[.shared, .scratch], [.shared, .scratch]])
        let refused: [([MountRoleAssigner.Service], String)] = [
            (
                [try service("db", ["./a:/a"]) { $0.data.exceptions.local = ["/b"] }],
                "nothing is mounted at"
            ),
            ([marked, try service("web", ["/mnt/nas:/n"]) { $0.data.exceptions.local = ["/n"] }], "is both"),
            (
                [try service("db", ["./a:/a", "./a/tmp:/t"]) { $0.data.exceptions.scratch = ["/t"] }],
                "but is inside"
            ),
        ]
        for (services, reason) in refused {
            let error = #expect(throws: ConfigurationError.self) {
                try MountRoleAssigner(services, surroundings)
            }
            #expect(error?.what.contains(reason) == true, "\(reason)")
        }
    }

    @Test(
        "a link may lead out of a directory only if no service can write to it",
        arguments: [
            ("./data:/d", ["data/public": "/root"], false),
            ("./data:/d", ["data/public": "../secret"], false),
            ("./data:/d", ["data/public": "inner", "data/inner": "/root"], false),
            ("./data:/d", ["data": "/mnt/big", "/mnt/big/public": "/root"], false),
            ("./alias:/d", ["alias": "data", "data/public": "/root"], false),
            ("./data:/d", ["data/public": "releases/5"], true), ("./data:/d", ["data": "/mnt/big"], true),
            ("./data:/d", ["data/public": "public"], true), ("./data:/d:ro", ["data/public": "/root"], true),
            (".:/app", ["data/public": "/root"], true),
        ])
    func links(outer: String, links: [String: String], isAllowed: Bool) throws {
        var surroundings = surroundings
        surroundings.binds = WritableBindMounts {
            links[$0] ?? links[String($0.dropFirst("/srv/u/shop/".count))]
        }
        let services = [try service("app", [outer]), try service("web", ["./data/public:/www:ro"])]
        #expect(((try? MountRoleAssigner(services, surroundings)) != nil) == isAllowed)
    }

    @Test("a bind inside a writable one is confined to it, whatever its role")
    func confinement() throws {
        let app = try service("app", ["./data:/d"]) { $0.data.exceptions.shared = ["./data"] }
        let mounts = try MountRoleAssigner([app, service("web", ["./data/public:/www:ro"])], surroundings)
            .mounts
        #expect(
            mounts.map { $0[0].confiningDirectory } == [nil, "/srv/u/shop/data"]
                && mounts[1].environmentEntry != nil)
    }

    @Test("roles are no part of a spec's version, and a version without them gets those of its successor")
    func versions() throws {
        let service = try service("db", ["/srv/db:/db"], declared: ["/data"])
        let later = try standing(service)
        #expect(later.versionHash(restartCount: 0) == service.spec.versionHash(restartCount: 0))
        #expect(try WorkloadSpec(canonical: later.encoded()) == later)
        var former = service.spec
        former.copyMissingMountRoles(fromNewerSpec: later)
        #expect(former.mounts == later.mounts && former.volumes.count == 2)
    }
}
