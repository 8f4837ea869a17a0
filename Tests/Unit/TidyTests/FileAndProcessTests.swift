import Foundation
import Testing

/// SystemIO alone starts processes, replaces files and removes trees, so that a mistake with signals, links or syncs is mended once.
@Suite("One way for files and processes")
struct FileAndProcessTests {
    @Test("processes are started by ChildProcess")
    func processes() {
        expectNone(
            #"\b(mesh_fork|vfork|posix_spawnp?|popen|mesh_clone)\("#, use: "ChildProcess",
            except: [
                "EarlySidecarAndDirectory": "clones into a new user namespace",
                "NamespaceBuilder": "clones a sibling into new namespaces",
                "WorkloadInitProcess": "clones into new user and mount namespaces",
                "ExecRequestServer": "clones as the init does for the main program",
                "ProgramPIDNamespace": "clones into a pid namespace",
            ])
    }

    /// A draft is recognized by its name. Rotating a log, or setting a directory aside, replaces nothing.
    @Test("drafts are put in place by FileBytes.replace or DurableFileOperations.rename")
    func replacements() {
        expectNone(
            #"(?<!DurableFileOperations\.)\brename(at)?\((AT_FDCWD, )?[^,]*(draft|fresh|new|temporary|tmp)"#,
            use: "FileBytes.replace or DurableFileOperations.rename",
            except: [
                "UserSwitcher": "a directory below /run, which no disk holds",
                "TrustDomainStorage": "a directory of keys, whose sync must not be passed over",

                "CaddySupervisor": "moves a file into Caddy's directory, where nothing may be opened",
                "PeerImageFetcher": "a download, which goes on in its draft after an interruption",
                "ImageTreeDeduplicator": "hard links, in a tree that is synced as a whole",
            ])
    }

    @Test("trees are removed by removeTree")
    func removals() {
        expectNone(
            #""rm", "-r|\brm -rf -- "#, use: "removeTree or UserNamespaceRunner.removeTrees",
            except: [
                "UserNamespaceRunner": "files of subordinate ids",
                "SnapshotUnpacker": "a step of a script that runs with those ids",
                "VolumeArchiveRestorer": "steps of a script that runs with those ids",
                "OrphanedLayerCleanup": "steps of a script that runs with those ids",
                "BindMountSourceDirectory": "a step of a script that runs with those ids",
                "DockerVolumeCopier": "a step of a script that runs with those ids",
            ])
    }

    /// - Parameter exceptions: the reason for each, by its file's name.
    private func expectNone(_ pattern: String, use: String, except exceptions: [String: String]) {
        guard let expression = try? NSRegularExpression(pattern: pattern) else {
            Issue.record("\(pattern) is no regular expression")
            return
        }
        var unused: Set<String> = Set(exceptions.keys)
        for file in SourceTree.sources where !file.path.hasPrefix("Sources/Base/SystemIO/") {
            guard !ImportTests.core.contains(where: file.path.hasPrefix),
                expression.firstMatch(
                    in: file.text, range: NSRange(location: 0, length: file.text.utf16.count)) != nil
            else { continue }
            let name = String((file.parts.last ?? "").dropLast(".swift".count))
            #expect(exceptions[name] != nil, "\(file.path) matches \(pattern); use \(use)")
            unused.remove(name)
        }
        #expect(unused.isEmpty, "these files need no exception any more")
    }
}
