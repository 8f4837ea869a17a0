// Checks mesh's own directories, its node, and its trust domain.

import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

enum DirectoryChecks {
    static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        [
            checkDirectory("runtime folder", paths.runtime), checkDirectory("state folder", paths.state),
            checkDiskSpace(paths.state),
            checkNode(paths), checkNodeConfiguration(paths), checkTrustDomain(paths),
        ]
    }

    /// Checks that a directory is owned by this user (unless this is root) and writable by no other user, or that it can be created.
    static func checkDirectory(_ subject: String, _ path: String) -> CheckFinding {
        let owner = geteuid()
        guard let status = FileStatus(path) else {
            let parent = nearestExistingDirectory(above: path)
            guard access(parent, W_OK | X_OK) == 0 else {
                return .error(
                    subject, "\(path) doesn't exist, and \(parent) isn't writable",
                    fix: "create \(path) with mode 0700, owned by this user")
            }
            return .ok(subject, "\(path) doesn't exist yet, and can be created")
        }
        guard status.isDirectory else {
            return .error(subject, "\(path) is not a directory", fix: "remove it")
        }
        guard status.owner == owner || owner == 0 else {
            return .error(
                subject, "\(path) belongs to the user \(status.owner), not to \(owner)",
                fix: "remove it, or change its owner to this user")
        }
        guard status.permissions & 0o022 == 0 else {
            return .error(
                subject,
                "\(path) has mode 0\(String(status.permissions, radix: 8)), so other users can write to it",
                fix: "chmod 0700 \(path)")
        }
        guard access(path, W_OK | X_OK) == 0 else {
            return .error(subject, "\(path) isn't writable: \(errorText(errno))", fix: "chmod 0700 \(path)")
        }
        return .ok(subject, path)
    }

    private static func nearestExistingDirectory(above path: String) -> String {
        var path = path[...]
        while let slash = path.lastIndex(of: "/"), slash != path.startIndex {
            path = path[..<slash]
            if FileStatus(String(path)) != nil { return String(path) }
        }
        return "/"
    }

    /// Checks the free disk space. The files that mesh itself writes, such as keys and flow records, are small, but a full disk
    /// prevents workloads from starting.
    private static func checkDiskSpace(_ path: String) -> CheckFinding {
        var file = statvfs()
        let directory = FileStatus(path) == nil ? nearestExistingDirectory(above: path) : path
        guard statvfs(directory, &file) == 0 else {
            return .note(
                "disk", "cannot determine the free space in \(directory): \(errorText(errno))",
                fix: "check the disk")
        }
        let free = Int(
            clamping: UInt64(file.f_bavail).multipliedReportingOverflow(by: UInt64(file.f_frsize))
                .partialValue)
        guard free >= 64 << 20 else {
            return .error(
                "disk", "\(HumanReadable.bytes(free)) are free for \(path)", fix: "free at least 64 MB")
        }
        return .ok("disk", "\(HumanReadable.bytes(free)) are free for \(path)")
    }

    private static func checkNode(_ paths: MeshPaths) -> CheckFinding {
        if let socket = Socket.makeConnected(to: paths.topicsSocket, isBlocking: true) {
            close(socket)
            return .ok("node", "runs")
        }
        switch errno {
        case ENOENT, ECONNREFUSED, ENOTDIR: return .ok("node", "idle; the next launch starts it")
        case let code:
            return .error(
                "node", "cannot connect to \(paths.topicsSocket): \(errorText(code))",
                fix: "run this command as the user who runs mesh")
        }
    }

    /// Reports the listen addresses and seed hosts in the node's config file.
    private static func checkNodeConfiguration(_ paths: MeshPaths) -> CheckFinding {
        let file = paths.nodeConfigurationFile
        guard FileStatus(file) != nil else {
            return .ok("other hosts", "none configured in \(file)")
        }
        do throws(ConfigurationFailure) {
            let configuration = try NodeConfigurationCompiler.compile(
                try ConfigurationCompiler.readFile(file), file: file)
            let listen = configuration.listen
            let seeds = configuration.otherSeeds
            return .ok(
                "other hosts",
                "listens on \(listen.isEmpty ? "nothing" : listen.joined(separator: ", ")), seeds "
                    + (seeds.isEmpty ? "none" : seeds.joined(separator: ", ")))
        } catch {
            let first = error.problems.first
            return .error(
                "other hosts", "\(file):\(first?.line ?? 1): \(first?.error.what ?? "it can't be used")",
                fix: first?.error.fix ?? "")
        }
    }

    /// Checks the expiry of the trust domain's certificates. On a manager, the issuer renews itself after about half its
    /// lifetime. Other hosts have to request the renewal.
    private static func checkTrustDomain(_ paths: MeshPaths) -> CheckFinding {
        do throws(CommandError) {
            guard let files = try StoredTrustState(paths) else {
                return .ok("trust", "no trust domain yet; the first launch creates a local one")
            }
            let kind = files.hasRootKey ? "local, root key on this disk" : "root key stored elsewhere"
            let domain = "\(files.bundle.trustDomain) (\(kind))"
            let now = WallTime.currentSeconds()
            let ends = (files.bundle.roots + (files.issuer.map { [$0] } ?? [])).map {
                Int($0.notAfter.seconds)
            }
            guard let end = ends.min(), end > now else {
                return .error(
                    "trust", "a root or the issuer of \(domain) has expired",
                    fix: HostMembership.exclusionOrExpiryFinding(paths)?.fix
                        ?? "see mesh trust show, and request a new certificate")
            }
            if let issuer = files.issuer {
                let life = CertificateLifetime(of: issuer)
                guard !life.isRenewalOverdue(at: WallTime(seconds: Int64(now))) else {
                    let used = life.percentUsed(at: WallTime(seconds: Int64(now)))
                    return .error(
                        "trust",
                        "the issuer of \(domain) is at \(used) % of its lifetime and has not been "
                            + "renewed",
                        fix: files.hasRootKey
                            ? "run mesh identity renew for any workload, and check the node's log"
                            : (try? DomainManagers(paths))?.takeoverAdvice
                                ?? "run mesh trust request, sign and install")
                }
            }
            return .ok("trust", "\(domain), valid until \(WallTime.rfc3339(seconds: end))")
        } catch {
            return .error("trust", error.what, fix: error.fix)
        }
    }
}
