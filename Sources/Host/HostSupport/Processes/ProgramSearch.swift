// Finds executables: mesh's own, and those that a workload names.

import Glibc

package enum ProgramSearch {
    /// The directory of this executable, even after the file was replaced.
    package static var ownDirectory: String {
        targetDirectory(ofSymlink: "/proc/self/exe") ?? "/usr/local/bin"
    }

    /// Returns the directory that contains a symlink's target.
    package static func targetDirectory(ofSymlink link: String) -> String? {
        var buffer = [UInt8](repeating: 0, count: Int(PATH_MAX))
        let count = readlink(link, &buffer, buffer.count)
        let path = String(decoding: buffer[..<max(0, count)], as: UTF8.self)
        return path.lastIndex(of: "/").map { String(path[..<$0]) }
    }

    /// Finds one of mesh's own programs: beside this executable, else on the PATH.
    package static func findMeshProgram(_ name: String) -> String? {
        let near = ownDirectory + "/" + name
        if isProgram(near) { return near }
        return findExecutable(
            name, directory: "/", searchPath: getenv("PATH").map { String(cString: $0) } ?? "")
    }

    /// Returns the file that execvp(3) would run with `directory` as the working directory, or nil if there is none.
    package static func findExecutable(_ name: String, directory: String, searchPath: String) -> String? {
        func absolutePath(_ path: String) -> String { path.hasPrefix("/") ? path : "\(directory)/\(path)" }
        if name.contains("/") { return isProgram(absolutePath(name)) ? absolutePath(name) : nil }
        let list = searchPath.isEmpty ? "/usr/local/bin:/usr/bin:/bin" : searchPath
        return list.split(separator: ":", omittingEmptySubsequences: false)
            .map { absolutePath(($0.isEmpty ? "." : $0) + "/" + name) }.first(where: isProgram)
    }

    private static func isProgram(_ path: String) -> Bool {
        guard let status = FileStatus(path), !status.isDirectory else { return false }
        return access(path, X_OK) == 0
    }

    package static var hasCurl: Bool {
        ProgramSearch.findExecutable("curl", directory: "/", searchPath: "") != nil
    }

    package static func requireMeshProgram(_ name: String = "mesh") throws(CommandError) -> String {
        guard let program = ProgramSearch.findMeshProgram(name) else {
            throw CommandError(
                "\(name) isn't installed", fix: "install all mesh executables in the same directory")
        }
        return program
    }
}
