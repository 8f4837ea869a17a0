// Reads and writes a passphrase-encrypted file (see `PassphraseStreamCipher`), and obtains the passphrase from the user.

import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import SystemIO

struct PassphraseOptions: ParsableArguments {
    @Option(
        help: "Read the passphrase from the first line of this file instead of prompting.",
        completion: .file())
    var passphraseFile: String?

    static let lengthMinimum = 12

    /// Reads the passphrase from a file or the terminal.
    ///
    /// - Parameter isNew: whether this is a new passphrase, which is prompted for twice and has a minimum length.
    func read(isNew: Bool) throws(CommandError) -> [UInt8] {
        let passphrase: [UInt8]
        if let passphraseFile {
            passphrase = Array(
                try FileContent.read(passphraseFile, atMost: 4096).prefix { $0 != 10 && $0 != 13 })
        } else {
            guard isatty(STDIN_FILENO) == 1 else {
                throw CommandError(
                    "cannot prompt for the passphrase without a terminal", fix: "add --passphrase-file FILE",
                    exitCode: 64)
            }
            passphrase = PassphraseOptions.promptHidden("Passphrase: ")
            guard !isNew || passphrase == PassphraseOptions.promptHidden("Repeat passphrase: ") else {
                throw CommandError("the passphrases do not match", fix: "try again")
            }
        }
        guard passphrase.count >= (isNew ? PassphraseOptions.lengthMinimum : 1) else {
            throw CommandError(
                "the passphrase is too short to protect the host's keys: \(passphrase.count) bytes",
                fix: "use \(PassphraseOptions.lengthMinimum) or more", exitCode: 64)
        }
        return passphrase
    }

    private static func promptHidden(_ question: String) -> [UInt8] {
        getpass(question).map { Array(UnsafeRawBufferPointer(start: $0, count: strlen($0))) } ?? []
    }
}

final class PassphraseEncryptedFile {
    private let path: String
    private let descriptor: Int32
    private var seal: PassphraseStreamCipher

    /// Creates a new encrypted file that only its owner can access.
    init(creating path: String, passphrase: [UInt8]) throws(CommandError) {
        let salt = try KeyFiles.randomKey().withUnsafeBytes {
            Array($0.prefix(PassphraseStreamCipher.saltByteCount))
        }
        seal = try PassphraseEncryptedFile.makeCipher(
            header: PassphraseStreamCipher.header(salt: salt), passphrase: passphrase)
        try KeyFiles.create(path, seal.header)
        self.path = path
        descriptor = open(path, O_WRONLY | O_APPEND | O_CLOEXEC | O_NOFOLLOW)
    }

    init(reading path: String, passphrase: () throws(CommandError) -> [UInt8]) throws(CommandError) {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else {
            throw CommandError("cannot read \(path): \(errorText(errno))", fix: "check the path")
        }
        do {
            let header = FileBytes.read(descriptor, upTo: PassphraseStreamCipher.headerByteCount) ?? []
            guard PassphraseStreamCipher.isHeader(header) else {
                throw CommandError(
                    "\(path) is not a host backup", fix: "specify a file created by mesh hosts backup")
            }
            seal = try PassphraseEncryptedFile.makeCipher(header: header, passphrase: try passphrase())
        } catch {
            close(descriptor)
            throw error as? CommandError ?? CommandError("\(error)", fix: "try again")
        }
        self.path = path
        self.descriptor = descriptor
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    private static func makeCipher(header: [UInt8], passphrase: [UInt8]) throws(CommandError)
        -> PassphraseStreamCipher
    {
        guard let seal = PassphraseStreamCipher(header: header, passphrase: passphrase) else {
            throw CommandError("cannot derive a key from the passphrase", fix: "free 64 MiB of memory")
        }
        return seal
    }

    /// Encrypts and appends a chunk. An empty chunk marks the end of the file, and syncs it to disk.
    func write(_ piece: [UInt8]) throws(CommandError) {
        guard FileBytes.write(seal.seal(piece), to: descriptor), !piece.isEmpty || fsync(descriptor) == 0
        else {
            throw CommandError("cannot write \(path): \(errorText(errno))", fix: "free disk space")
        }
    }

    /// Reads and decrypts the next chunk. Returns an empty chunk at the end, and nil if the passphrase is wrong or the file is damaged.
    func readAndDecryptChunk() -> [UInt8]? {
        PassphraseStreamCipher.decodeChunkLength(FileBytes.read(descriptor, upTo: 4) ?? []).flatMap {
            seal.open(FileBytes.read(descriptor, upTo: $0) ?? [])
        }
    }
}
