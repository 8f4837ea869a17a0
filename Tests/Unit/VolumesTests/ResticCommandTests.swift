import Testing

@testable import Volumes

@Suite("Failures of restic")
struct ResticCommandTests {
    @Test(
        "the message has the cause, and neither a stack trace nor restic's advice",
        arguments: [
            "no such pack\nmain.load\n\tmain.go:40\nruntime.goexit\n\truntime/asm_amd64.s:1594\n",
            "a warning\nFatal: no such pack\nsome advice\n", "a warning\nno such pack\n",
        ])
    func cause(errorOutput: String) {
        #expect(ResticCommand.errorMessage(in: errorOutput) == "no such pack")
    }
}
