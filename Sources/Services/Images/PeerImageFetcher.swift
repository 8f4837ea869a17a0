// Fetches an image from another host of the domain, so that a host that takes over work needs no registry, and an image that was
// never in a registry runs everywhere.
//
// Theory of operation
//
//   Each participating host runs a workload `mesh/images-HOST` (BlobServer). The image's digest comes from the order that an
//   operator has signed, so no host can substitute another image. Each blob is requested by its hash, and stored once the hash
//   is verified. Blobs arrive through a relay behind a sidecar (as with `mesh forward`), over a socket that only this user can
//   open. An interrupted download resumes where it stopped, from any host.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct PeerImageFetcher {
    let digest: String
    private let paths: MeshPaths
    private let hosts: [String]

    /// Returns nil if `digest` is invalid, the runner can't list the domain's hosts, or no other host is up.
    package init?(_ digest: String, _ paths: MeshPaths) {
        guard ContainerImageName.isDigest(digest),
            let runner = try? RunnerClient(paths), case .hosts(let known)? = try? runner.sendRequest(.hosts)
        else { return nil }
        let own = ImageServerWorkload.localHostName(paths)
        let living: [String] = known.filter(\.isAlive).compactMap {
            try? HostStatus(canonical: $0.hostStatus).host
        }
        // Include hosts that an operator declared permanently shut down but that are connected again. Such a host may be the only
        // one that has an imported image.
        let returned: [String] =
            (try? DomainHosts.connectIfDomainStateReceived(paths)?.fetchDomainVolumeView().returnedHosts)
            ?? []
        hosts = (living + returned).filter { $0 != own }
        guard !hosts.isEmpty else { return nil }
        self.digest = digest
        self.paths = paths
    }

    /// Copies the image into an OCI layout, under the tag `image`.
    func copyImage(titled title: String, into layout: String) throws(CommandError) {
        let blobs = layout + "/blobs/sha256"
        guard mkdir(blobs, 0o700) == 0 || errno == EEXIST else {
            throw CommandError("cannot create \(blobs): \(errorText(errno))", fix: "check its directory")
        }
        var reasons: [String] = []
        for host in hosts {
            do throws(CommandError) {
                let call = try HostImageClient(host, by: layout + ".socket", paths)
                defer { call.shutDown() }
                let manifest = try fetchManifest(from: call, blobs)
                for part in [manifest["config"]] + manifest["layers"].list {
                    guard let digest = part["digest"].text, ContainerImageName.isDigest(digest) else {
                        throw CommandError(
                            "the image \(self.digest) has a layer or config without a digest", fix: "")
                    }
                    try call.fetchBlob(String(digest.dropFirst(7)), into: blobs)
                }
                try writeLayoutIndex(manifest, layout)
                UserNotices.send("mesh: fetched \(title) from \(host)\n")
                return
            } catch { reasons.append("\(host): \(error.what)") }
        }
        throw CommandError(
            "no other host has \(title): \(reasons.joined(separator: "; "))",
            fix: "import it on one of them: mesh image import FILE")
    }

    private func fetchManifest(from call: HostImageClient, _ blobs: String) throws(CommandError) -> JSON {
        let hash = String(digest.dropFirst(7))
        try call.fetchBlob(hash, into: blobs)
        let bytes = try FileContent.read("\(blobs)/\(hash)", atMost: Limits.imageDocumentBytesMaximum)
        guard let manifest = JSON(parsing: bytes) else {
            throw CommandError("\(digest) is not an image", fix: "apply its file again")
        }
        return manifest
    }

    private func writeLayoutIndex(_ manifest: JSON, _ layout: String) throws(CommandError) {
        let size = FileStatus("\(layout)/blobs/sha256/\(digest.dropFirst(7))")?.size ?? 0
        let entry = JSON.object([
            "mediaType": .text(manifest["mediaType"].text ?? "application/vnd.oci.image.manifest.v1+json"),
            "digest": .text(digest), "size": .number(Int(size)),
            "annotations": .object(["org.opencontainers.image.ref.name": .text("image")]),
        ])
        let files: [(String, JSON)] = [
            ("oci-layout", .object(["imageLayoutVersion": .text("1.0.0")])),
            ("index.json", .object(["schemaVersion": .number(2), "manifests": .list([entry])])),
        ]
        for (name, content) in files {
            do { try FileBytes.overwrite("\(layout)/\(name)", with: Array("\(content)".utf8)) } catch {
                throw CommandError(
                    "cannot write \(layout): \(errorText(error.code))", fix: "free disk space")
            }
        }
    }
}

/// A client that downloads image blobs from one other host of the domain.
package struct HostImageClient {
    private let launch: ChildLauncherProcess
    private let path: String

    init(_ host: String, by path: String, _ paths: MeshPaths) throws(CommandError) {
        let port = try ForwardedPort(
            parsing: "mesh/\(ImageServerWorkload.prefix)\(host):\(ImageServerWorkload.port)",
            namespace: "mesh")
        let name: WorkloadName
        do { name = try WorkloadName(namespace: "mesh", name: "image-pull") } catch {
            throw CommandError("\(error)", fix: "")
        }
        self.path = path
        let listener = try HostImageClient.makeUnixListener(at: path)
        launch = try ChildLauncherProcess(as: name, calling: [port], in: paths)
        do throws(CommandError) {
            try launch.waitUntilReady()
            try launch.sendListener(ForwardedPortListener(port, listener: listener))
        } catch {
            shutDown()
            throw error
        }
    }

    func shutDown() {
        launch.stop()
        unlink(path)
    }

    private static func makeUnixListener(at path: String) throws(CommandError) -> Int32 {
        unlink(path)
        guard let listener = Socket.makeListening(at: path, backlog: 8, isBlocking: false) else {
            let code = errno
            throw CommandError("cannot create \(path): \(errorText(code))", fix: "see mesh check")
        }
        return listener
    }

    // MARK: Fetching

    /// Downloads a blob and verifies its hash, unless it is already present.
    func fetchBlob(_ hash: String, into blobs: String) throws(CommandError) {
        let location = "\(blobs)/\(hash)"
        guard FileStatus(location) == nil else { return }
        let draft = location + ".part"
        let file = open(draft, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard file >= 0 else {
            throw CommandError("cannot write \(draft): \(errorText(errno))", fix: "check its directory")
        }
        defer { close(file) }
        // Another pull may be fetching the same blob.
        flock(file, LOCK_EX)
        guard FileStatus(location) == nil else { return }
        try downloadBlob(BlobRequest(hash: hash, start: UInt64(max(0, lseek(file, 0, SEEK_END)))), to: file)
        guard FileSHA256Hasher.hexDigest(file) == hash else {
            unlink(draft)
            throw CommandError(
                "digest mismatch for blob \(hash.prefix(12))", fix: "try again")
        }
        guard fsync(file) == 0, rename(draft, location) == 0 else {
            throw CommandError(
                "cannot write \(location): \(errorText(errno))", fix: "free disk space")
        }
    }

    /// Sends a request, and retries for 10 s because the host's server may not be listening yet. Giving up early could be fatal,
    /// because no registry may have the image.
    private func sendRequestWithRetries(_ request: BlobRequest) throws(CommandError) -> (
        connection: Int32, head: HTTPMessageHead.Parts
    ) {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 10_000
        repeat {
            if let connection = Socket.makeConnected(to: path, isBlocking: true) {
                Socket.setReceiveTimeout(milliseconds: 30_000, on: connection)
                let call = HTTPClient.sendRequest(request.head, on: connection, milliseconds: 30_000) {
                    $0.count > BlobRequest.bytesMaximum || HTTPMessageHead.splitAtEmptyLine($0) != nil
                }
                if let head = HTTPMessageHead.splitAtEmptyLine(call.received) { return (connection, head) }
                close(connection)
            }
            usleep(250_000)
        } while MonotonicTime.millisecondsExcludingSuspend() < deadline
        throw CommandError("the host is not responding", fix: "see mesh ps --wide")
    }

    private func downloadBlob(_ request: BlobRequest, to file: Int32) throws(CommandError) {
        let (connection, head) = try sendRequestWithRetries(request)
        defer { close(connection) }
        guard let answer = BlobResponseHead(parsing: head.lines), [200, 206].contains(answer.status) else {
            throw CommandError(
                "the host does not have the image blob \(request.hash.prefix(12))",
                fix: "apply its file again")
        }
        var left = Int(clamping: answer.count)
        var piece = Array(head.rest)
        var buffer = [UInt8](repeating: 0, count: 1 << 18)
        while true {
            guard piece.count <= left, FileBytes.write(piece, to: file) else {
                throw errno == ENOSPC || errno == EDQUOT
                    ? FileWriteErrors.diskFull("the image")
                    : CommandError("cannot save the image: \(errorText(errno))", fix: "")
            }
            left -= piece.count
            if left == 0 { return }
            let count = recv(connection, &buffer, buffer.count, 0)
            if count < 0, errno == EINTR {
                piece = []
            } else {
                guard count > 0 else {
                    throw CommandError(
                        "the connection was lost during the image download",
                        fix: "try again to resume the download")
                }
                piece = Array(buffer[..<count])
            }
        }
    }
}
