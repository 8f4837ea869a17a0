// Filters an untrusted tar stream. The stream is passed on only for as long as its entries belong to the requested file or tree.
// Does no I/O.
//
// Theory of operation
//
//   Each header is parsed and rewritten in GNU format, so the next reader sees exactly the names that were checked here. An
//   entry's parent must be a directory from the same stream. A link's name may not reappear, and a directory's name may reappear
//   only as a directory. So no entry is ever written through a link.

import Workloads

package struct TarFilter {
    package typealias Refusal = TarFormatError

    /// A path's components.
    package typealias Path = [[UInt8]]

    package struct Options {
        /// The name of the stream's single top-level entry; nil if the stream holds a directory's content.
        package var name: [UInt8]?
        /// The name that replaces `name` in the output.
        package var newName: [UInt8]?
        /// Whether device nodes, and the setuid and setgid bits of entries other than directories, are dropped.
        package var dropsPrivileges: Bool = false
        /// Returns whether the receiver already has this directory. If so, its entry is omitted, so that the directory retains
        /// its mode.
        package var hasDirectory: (Path) -> Bool = { _ in false }
        /// Returns whether the receiver has a file at this path. A directory entry there is rejected, because tar would delete
        /// the file.
        package var hasFile: (Path) -> Bool = { _ in false }
        /// Whether names are written without `./`, as docker writes them. Ignored if `name` is nil.
        package var hasBareNames: Bool = false
        /// Returns whether the top-level entry may be a symlink with this target.
        package var allowsTopLink: ([UInt8]) -> Bool = { _ in true }

        package init(name: [UInt8]?) { self.name = name }
    }

    /// The names of the device nodes that were dropped.
    package private(set) var skipped: [String] = []

    private let options: Options
    private var pending: [UInt8] = []
    /// The number of bytes left of the current entry's content, including padding.
    private var remaining: Int = 0
    private var overrides = TarHeader.ExtensionOverrides()
    private var hasEnded: Bool = false
    /// The stream's directories by their path below the top-level entry, and whether each already exists at the receiver.
    private var directories: [Path: Bool] = [:]
    private var links: Set<Path> = []

    package init(_ options: Options) {
        self.options = options
        if options.name == nil { directories[[]] = options.newName == nil }
    }

    /// Consumes input, and appends the validated part of the stream to `output`, even if a later entry is rejected.
    package mutating func filter(_ bytes: ArraySlice<UInt8>, into output: inout [UInt8]) throws(Refusal) {
        var rest: ArraySlice<UInt8> = bytes
        while !rest.isEmpty, !hasEnded {
            if remaining > 0 {
                let content: ArraySlice<UInt8> = rest.prefix(remaining)
                output += content
                (rest, remaining) = (rest.dropFirst(content.count), remaining - content.count)
                continue
            }
            let part: ArraySlice<UInt8> = rest.prefix(try byteCountNeededForHeader() - pending.count)
            pending += part
            rest = rest.dropFirst(part.count)
            guard try pending.count == byteCountNeededForHeader() else { continue }
            defer { pending = [] }
            try processHeader(into: &output)
        }
    }

    /// Returns the end-of-archive blocks. Throws if the input was truncated.
    package func finish() throws(Refusal) -> [UInt8] {
        guard hasEnded else { throw Refusal(reason: "unexpected end of archive") }
        return TarHeader.end
    }

    /// Returns how many bytes to buffer: a header, plus its content if it is an extension header for the next entry.
    private func byteCountNeededForHeader() throws(Refusal) -> Int {
        guard pending.count >= TarHeader.blockBytes, let header = try TarHeader(pending), header.isExtension
        else {
            return TarHeader.blockBytes
        }
        guard header.size <= TarHeader.extensionBytesMaximum else {
            throw Refusal(reason: "a tar header is too long")
        }
        return TarHeader.blockBytes + TarHeader.sizeRoundedToBlocks(header.size)
    }

    private mutating func processHeader(into output: inout [UInt8]) throws(Refusal) {
        guard var header = try TarHeader(pending) else {
            hasEnded = true
            return
        }
        guard !header.isExtension else {
            return try overrides.applyExtensionHeader(
                header, pending[TarHeader.blockBytes...].prefix(header.size))
        }
        header.apply(overrides)
        overrides = TarHeader.ExtensionOverrides()
        let path: Path = try self.validatedPath(header.name)
        let refusal = Refusal(
            reason: "\(TarFilter.displayName(header.name)) is under a symbolic link, or occurs twice")
        guard path.isEmpty || directories[Array(path.dropLast())] != nil, !links.contains(path),
            header.kind == .directory || directories[path] == nil
        else { throw refusal }
        switch header.kind {
        case .file: remaining = TarHeader.sizeRoundedToBlocks(header.size)
        case .directory:
            let isParentThere: Bool = path.isEmpty || directories[Array(path.dropLast())] == true
            let exists: Bool = isParentThere && options.hasDirectory(prependingTopLevelName(to: path))
            guard exists || !isParentThere || !options.hasFile(prependingTopLevelName(to: path)) else {
                throw Refusal(
                    reason:
                        "a directory would replace the file \(TarFilter.displayName(outputEntryName(for: path)))"
                )
            }
            directories[path] = exists
            guard !exists else { return }
        case .link:
            guard !path.isEmpty || options.allowsTopLink(header.target) else {
                throw Refusal(
                    reason: "the source is a link to the directory \(TarFilter.displayName(header.target))")
            }
            links.insert(path)
        case .hardLink:
            let target: Path = try self.validatedPath(header.target)
            guard directories[Array(target.dropLast())] != nil else { throw refusal }
            header.target = outputEntryName(for: target)
            links.insert(path)
        case .device where options.dropsPrivileges: return skipped.append(TarFilter.displayName(header.name))
        case .device, .pipe: break
        case nil: throw Refusal(reason: "\(TarFilter.displayName(header.name)) has an unknown file type")
        }
        header.name = outputEntryName(for: path) + (header.kind == .directory ? [TarFilter.slash] : [])
        if options.dropsPrivileges, header.kind != .directory { header.mode &= 0o1777 }
        output += header.encoded()
    }

    // MARK: Names

    private static let slash: UInt8 = UInt8(ascii: "/")
    private static let dot: [UInt8] = [UInt8(ascii: ".")]

    private static func displayName(_ name: [UInt8]) -> String {
        String(decoding: name.prefix(200), as: UTF8.self)
    }

    /// Validates an entry's name, and returns its path below the top-level entry.
    private func validatedPath(_ name: [UInt8]) throws(Refusal) -> Path {
        let parts: Path = name.split(separator: TarFilter.slash).map(Array.init).filter {
            $0 != TarFilter.dot
        }
        let top: Path = options.name.map { [$0] } ?? []
        guard name.first != TarFilter.slash, !name.contains(0), parts.starts(with: top),
            !parts.contains(TarFilter.dot + TarFilter.dot)
        else { throw Refusal(reason: "\(TarFilter.displayName(name)) is outside the requested path") }
        return Array(parts.dropFirst(top.count))
    }

    private func prependingTopLevelName(to path: Path) -> Path {
        ((options.newName ?? options.name).map { [$0] } ?? []) + path
    }

    private func outputEntryName(for path: Path) -> [UInt8] {
        let start: Path = options.hasBareNames && options.name != nil ? [] : [TarFilter.dot]
        return Array((start + prependingTopLevelName(to: path)).joined(separator: [TarFilter.slash]))
    }
}
