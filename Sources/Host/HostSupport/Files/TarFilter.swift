// Passes a tar stream on that someone else has written, as far as it holds the one file or tree that was asked for. Pure.
//
// Theory of operation
//
//   Each header is parsed and written again in GNU's format, so the next reader sees exactly the names that were checked here.
//   An entry's parent has to be a directory of the same stream, and no name may change its kind. So no entry is ever written
//   through a link.

import Workloads

package struct TarFilter {
    package typealias Refusal = TarRefusal

    /// A path's components.
    package typealias Path = [[UInt8]]

    package struct Options {
        /// The one name at the top of the stream; nil if the stream holds a directory's content.
        package var name: [UInt8]?
        /// Replaces that name.
        package var newName: [UInt8]?
        /// Whether set-id bits and devices are left out.
        package var dropsPrivileges: Bool = false
        /// Whether the receiver has this directory already. Its entry is left out then, so that it keeps its mode.
        package var hasDirectory: (Path) -> Bool = { _ in false }
        /// Whether the receiver has a file at this path. tar would delete the file to create a directory, so that is refused.
        package var hasFile: (Path) -> Bool = { _ in false }
        /// Whether names are written without `./`, as docker writes them.
        package var hasBareNames: Bool = false
        /// Whether the top entry may be a link with this target.
        package var allowsTopLink: ([UInt8]) -> Bool = { _ in true }

        package init(name: [UInt8]?) { self.name = name }
    }

    /// The devices that were left out.
    package private(set) var skipped: [String] = []

    private let options: Options
    private var pending: [UInt8] = []
    /// The rest of the current entry's content, with its padding.
    private var remaining: Int = 0
    private var overrides = TarHeader.Overrides()
    private var hasEnded: Bool = false
    /// By their paths below the top: whether each directory exists at the receiver.
    private var directories: [Path: Bool] = [:]
    private var links: Set<Path> = []

    package init(_ options: Options) {
        self.options = options
        if options.name == nil { directories[[]] = options.newName == nil }
    }

    /// Appends the checked part of the stream to `output`, also if a later entry is refused.
    package mutating func take(_ bytes: ArraySlice<UInt8>, into output: inout [UInt8]) throws(Refusal) {
        var rest: ArraySlice<UInt8> = bytes
        while !rest.isEmpty, !hasEnded {
            if remaining > 0 {
                let content: ArraySlice<UInt8> = rest.prefix(remaining)
                output += content
                (rest, remaining) = (rest.dropFirst(content.count), remaining - content.count)
                continue
            }
            let part: ArraySlice<UInt8> = rest.prefix(try neededBytes() - pending.count)
            pending += part
            rest = rest.dropFirst(part.count)
            guard try pending.count == neededBytes() else { continue }
            defer { pending = [] }
            try takePending(into: &output)
        }
    }

    /// The blocks that end the stream.
    package func finish() throws(Refusal) -> [UInt8] {
        guard hasEnded else { throw Refusal(reason: "unexpected end of archive") }
        return TarHeader.end
    }

    /// A header, with its content if that describes the next entry.
    private func neededBytes() throws(Refusal) -> Int {
        guard pending.count >= TarHeader.blockBytes, let header = try TarHeader(pending), header.isExtension
        else {
            return TarHeader.blockBytes
        }
        guard header.size <= TarHeader.extensionBytesMaximum else {
            throw Refusal(reason: "a tar header is too long")
        }
        return TarHeader.blockBytes + TarHeader.padded(header.size)
    }

    private mutating func takePending(into output: inout [UInt8]) throws(Refusal) {
        guard var header = try TarHeader(pending) else {
            hasEnded = true
            return
        }
        guard !header.isExtension else {
            return try overrides.add(header, pending[TarHeader.blockBytes...].prefix(header.size))
        }
        header.apply(overrides)
        overrides = TarHeader.Overrides()
        let path: Path = try self.path(header.name)
        let refusal = Refusal(
            reason: "\(TarFilter.text(header.name)) is under a symbolic link, or occurs twice")
        guard path.isEmpty || directories[Array(path.dropLast())] != nil, !links.contains(path),
            header.kind == .directory || directories[path] == nil
        else { throw refusal }
        switch header.kind {
        case .file: remaining = TarHeader.padded(header.size)
        case .directory:
            let isParentThere: Bool = path.isEmpty || directories[Array(path.dropLast())] == true
            let exists: Bool = isParentThere && options.hasDirectory(received(path))
            guard exists || !isParentThere || !options.hasFile(received(path)) else {
                throw Refusal(reason: "a directory would replace the file \(TarFilter.text(name(of: path)))")
            }
            directories[path] = exists
            guard !exists else { return }
        case .link:
            guard !path.isEmpty || options.allowsTopLink(header.target) else {
                throw Refusal(
                    reason: "the source is a link to the directory \(TarFilter.text(header.target))")
            }
            links.insert(path)
        case .hardLink:
            let target: Path = try self.path(header.target)
            guard directories[Array(target.dropLast())] != nil else { throw refusal }
            header.target = name(of: target)
            links.insert(path)
        case .device where options.dropsPrivileges: return skipped.append(TarFilter.text(header.name))
        case .device, .pipe: break
        case nil: throw Refusal(reason: "\(TarFilter.text(header.name)) has an unknown file type")
        }
        header.name = name(of: path) + (header.kind == .directory ? [TarFilter.slash] : [])
        if options.dropsPrivileges, header.kind != .directory { header.mode &= 0o1777 }
        output += header.encoded()
    }

    // MARK: Names

    private static let slash: UInt8 = UInt8(ascii: "/")
    private static let dot: [UInt8] = [UInt8(ascii: ".")]

    private static func text(_ name: [UInt8]) -> String { String(decoding: name.prefix(200), as: UTF8.self) }

    /// The path below the top.
    private func path(_ name: [UInt8]) throws(Refusal) -> Path {
        let parts: Path = name.split(separator: TarFilter.slash).map(Array.init).filter {
            $0 != TarFilter.dot
        }
        let top: Path = options.name.map { [$0] } ?? []
        guard name.first != TarFilter.slash, !name.contains(0), parts.starts(with: top),
            !parts.contains(TarFilter.dot + TarFilter.dot)
        else { throw Refusal(reason: "\(TarFilter.text(name)) is outside the requested path") }
        return Array(parts.dropFirst(top.count))
    }

    private func received(_ path: Path) -> Path {
        ((options.newName ?? options.name).map { [$0] } ?? []) + path
    }

    private func name(of path: Path) -> [UInt8] {
        let start: Path = options.hasBareNames && options.name != nil ? [] : [TarFilter.dot]
        return Array((start + received(path)).joined(separator: [TarFilter.slash]))
    }
}
