//! Switches the processor between the host and a simulated thread.
//!
//! ```text
//!   run ──▶ enter ──▶ the program ──┬─ syscall ──▶ seccomp ──▶ SIGSYS ──▶ on_signal ──┐
//!    ▲                              ├─ int3, a fault, no call for long ──▶ on_signal ──┤
//!    │                              └─ a shortcut ──▶ gate ────────────────────────────┤
//!    └───────────────────────────────────────────────────────────────────── leave ◀────┘
//! ```
//!
//! A simulated thread has its own stack and its own thread-local storage, whose address is in the
//! register FS. So nothing between `enter` and `leave` may use the thread-local storage of the host.
//!
//! Only the general registers and `xmm0` to `xmm15` are switched. Code that uses wider registers,
//! such as `memcpy`, makes no system calls and gets no breakpoints.

use std::arch::naked_asm;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::io;
use std::mem::offset_of;
use std::ptr;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use libc::{
    REG_EFL, REG_R8, REG_R9, REG_R10, REG_RAX, REG_RDI, REG_RDX, REG_RIP, REG_RSI, REG_RSP,
};

use crate::memory::ARENA;

/// A thread that runs for this long, and at most twice as long, without a system call is in an
/// endless loop.
const ENDLESS_SECONDS: i64 = 20;

const SIGNAL_STACK_BYTES: usize = 256 << 10;

/// The bit of `AT_HWCAP2` for the instructions that read and write FS.
const HAS_FSGSBASE: u64 = 2;

static IN_USE: Mutex<()> = Mutex::new(());
static CURRENT: AtomicPtr<Registers> = AtomicPtr::new(ptr::null_mut());
static HOST_STACK: AtomicU64 = AtomicU64::new(0);
static HOST_FS: AtomicU64 = AtomicU64::new(0);
/// The number of switches so far, and at the last signal of the timer.
static SWITCHES: AtomicU64 = AtomicU64::new(0);
static SWITCHES_SEEN: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static HAS_FILTER: Cell<bool> = const { Cell::new(false) };
}

/// The state of a thread that does not run.
#[derive(Clone, Default)]
#[repr(C, align(16))]
pub(crate) struct Registers {
    /// In the order of `ucontext_t`: r8 to r15, rdi, rsi, rbp, rbx, rdx, rax, rcx, rsp, rip, flags.
    general: [u64; 18],
    vectors: [[u32; 4]; 16],
    pub fs: u64,
    /// Not 0 if the thread is in a system call, which may change rcx and r11.
    is_in_call: u64,
}

/// Why a thread has stopped.
pub(crate) enum Trap {
    /// `is_slow`: it came as a signal, and not through a shortcut.
    Call {
        is_slow: bool,
    },
    Breakpoint,
    Endless,
    Fault(c_int),
}

/// The right to run simulated threads, which one thread of the host has at a time.
pub(crate) struct Cpu {
    timer: libc::timer_t,
    /// Its size is not counted as used until a signal arrives.
    _signal_stack: Vec<u8>,
    former_stack: libc::stack_t,
    _in_use: MutexGuard<'static, ()>,
}

impl Registers {
    /// For the first instruction of a program or of a signal handler.
    pub(crate) fn at(address: u64, stack: u64, arguments: [u64; 3]) -> Registers {
        let mut registers = Registers::default();
        registers.set_address(address);
        registers.set_stack(stack);
        for (register, value) in [REG_RDI, REG_RSI, REG_RDX].into_iter().zip(arguments) {
            registers.general[register as usize] = value;
        }
        // Interrupts are enabled, and bit 1 is always set.
        registers.general[REG_EFL as usize] = 0x202;
        registers
    }

    /// The number of the system call, and its arguments.
    pub(crate) fn call(&self) -> (i64, [u64; 6]) {
        let value = |register: c_int| self.general[register as usize];
        let arguments = [
            value(REG_RDI),
            value(REG_RSI),
            value(REG_RDX),
            value(REG_R10),
            value(REG_R8),
            value(REG_R9),
        ];
        (value(REG_RAX) as i64, arguments)
    }

    pub(crate) fn set_result(&mut self, result: u64) {
        self.general[REG_RAX as usize] = result;
    }

    /// The address of the next instruction.
    pub(crate) fn address(&self) -> u64 {
        self.general[REG_RIP as usize]
    }

    pub(crate) fn set_address(&mut self, address: u64) {
        self.general[REG_RIP as usize] = address;
    }

    pub(crate) fn set_stack(&mut self, stack: u64) {
        self.general[REG_RSP as usize] = stack;
    }
}

impl Cpu {
    /// Waits until no other simulation runs in this process.
    pub(crate) fn take() -> io::Result<Cpu> {
        // A simulation that has panicked leaves nothing behind that the next one uses.
        let in_use = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        // SAFETY: the call takes a number.
        if unsafe { libc::getauxval(libc::AT_HWCAP2) } & HAS_FSGSBASE == 0 {
            return Err(io::Error::other("it needs Linux 5.9 and a processor with FSGSBASE"));
        }
        let mut signal_stack = vec![0; SIGNAL_STACK_BYTES];
        let stack = libc::stack_t {
            ss_sp: signal_stack.as_mut_ptr().cast(),
            ss_flags: 0,
            ss_size: signal_stack.len(),
        };
        let mut former_stack = stack;
        handle_signals()?;
        if !HAS_FILTER.get() {
            trap_calls()?;
            HAS_FILTER.set(true);
        }
        let timer = start_timer()?;
        // SAFETY: `drop` restores the former stack before this one is freed.
        unsafe { libc::sigaltstack(&stack, &mut former_stack) };
        Ok(Cpu { timer, _signal_stack: signal_stack, former_stack, _in_use: in_use })
    }

    /// Runs a thread until its next trap.
    pub(crate) fn run(&mut self, registers: &mut Registers) -> Trap {
        SWITCHES.store(SWITCHES.load(Relaxed) + 1, Relaxed);
        // SAFETY: `self` proves that no other thread runs and that every system call is trapped.
        // The program is trusted to write only to its own memory.
        let signal = unsafe { enter(registers) };
        registers.is_in_call = u64::from(matches!(signal, 0 | libc::SIGSYS));
        match signal {
            0 => Trap::Call { is_slow: false },
            libc::SIGSYS => Trap::Call { is_slow: true },
            libc::SIGTRAP => Trap::Breakpoint,
            libc::SIGVTALRM => Trap::Endless,
            signal => Trap::Fault(signal),
        }
    }
}

impl Drop for Cpu {
    fn drop(&mut self) {
        // SAFETY: the timer exists, and the former stack belongs to this thread.
        unsafe {
            libc::timer_delete(self.timer);
            libc::sigaltstack(&self.former_stack, ptr::null_mut());
        }
    }
}

/// The address to which a shortcut jumps instead of a `syscall`, with its return address in rcx.
pub(crate) fn gate_address() -> u64 {
    gate as *const () as u64
}

fn checked(result: c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn handle_signals() -> io::Result<()> {
    use libc::{SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP, SIGVTALRM};
    for signal in [SIGSYS, SIGTRAP, SIGVTALRM, SIGSEGV, SIGBUS, SIGILL, SIGFPE] {
        // SAFETY: an all-zero sigaction is valid, and the handler only copies memory.
        checked(unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = on_signal as *const () as usize;
            // The handler does not return, so it must not block any signal.
            action.sa_flags =
                libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_NODEFER | libc::SA_RESTART;
            libc::sigaction(signal, &action, ptr::null_mut())
        })?;
    }
    Ok(())
}

/// Turns each system call of this thread from an address in the arena into SIGSYS.
fn trap_calls() -> io::Result<()> {
    use libc::{BPF_ABS, BPF_JGE, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
    let instruction =
        |code: u32, k: u32, jt: u8, jf: u8| libc::sock_filter { code: code as u16, jt, jf, k };
    let upper_half_of_address = offset_of!(libc::seccomp_data, instruction_pointer) as u32 + 4;
    let mut filter = [
        instruction(BPF_LD | BPF_W | BPF_ABS, upper_half_of_address, 0, 0),
        instruction(BPF_JMP | BPF_JGE, (ARENA.end >> 32) as u32, 2, 0),
        instruction(BPF_JMP | BPF_JGE, (ARENA.start >> 32) as u32, 0, 1),
        instruction(BPF_RET, libc::SECCOMP_RET_TRAP, 0, 0),
        instruction(BPF_RET, libc::SECCOMP_RET_ALLOW, 0, 0),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: the filter is valid during the call, and allows all calls of the host.
    unsafe {
        checked(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64))?;
        let mode = u64::from(libc::SECCOMP_MODE_FILTER);
        checked(libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program))
    }
}

/// Sends SIGVTALRM to this thread whenever it has used [`ENDLESS_SECONDS`] of CPU time.
fn start_timer() -> io::Result<libc::timer_t> {
    let interval = libc::timespec { tv_sec: ENDLESS_SECONDS, tv_nsec: 0 };
    let setting = libc::itimerspec { it_interval: interval, it_value: interval };
    let mut timer = ptr::null_mut();
    // SAFETY: an all-zero sigevent is valid, and the pointers are valid during the calls.
    unsafe {
        let mut event: libc::sigevent = std::mem::zeroed();
        event.sigev_notify = libc::SIGEV_THREAD_ID;
        event.sigev_notify_thread_id = libc::gettid();
        event.sigev_signo = libc::SIGVTALRM;
        checked(libc::timer_create(libc::CLOCK_THREAD_CPUTIME_ID, &mut event, &mut timer))?;
        checked(libc::timer_settime(timer, 0, &setting, ptr::null_mut()))?;
    }
    Ok(timer)
}

extern "C" fn on_signal(signal: c_int, _: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: the kernel passes the context of the interrupted code.
    let context = unsafe { &(*context.cast::<libc::ucontext_t>()).uc_mcontext };
    let is_simulated = ARENA.contains(&(context.gregs[REG_RSP as usize] as u64));
    if signal == libc::SIGVTALRM {
        let switches = SWITCHES.load(Relaxed);
        if SWITCHES_SEEN.swap(switches, Relaxed) != switches || !is_simulated {
            return;
        }
    } else if !is_simulated {
        // SAFETY: both calls are async-signal-safe. They end the process, as without this handler.
        unsafe {
            libc::signal(signal, libc::SIG_DFL);
            libc::raise(signal);
        }
        return;
    }
    // SAFETY: a simulated thread was running, so `CURRENT` is the argument of `enter`, which has not
    // returned. Nothing on this stack needs to be dropped.
    unsafe {
        let registers = &mut *CURRENT.load(Relaxed);
        registers.general = *context.gregs.as_ptr().cast();
        registers.vectors = *(&raw const (*context.fpregs)._xmm).cast();
        leave(signal)
    }
}

/// Continues a thread, and returns the argument of [`leave`].
#[unsafe(naked)]
unsafe extern "C" fn enter(registers: *mut Registers) -> c_int {
    naked_asm!(
        ".irp name, rbx, rbp, r12, r13, r14, r15",
        "push \\name",
        ".endr",
        "mov [rip + {host_stack}], rsp",
        "mov [rip + {current}], rdi",
        "rdfsbase rax",
        "mov [rip + {host_fs}], rax",
        "mov r11, rdi",
        "mov rax, [r11 + {fs}]",
        "wrfsbase rax",
        ".irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
        "movaps xmm\\n, [r11 + {vectors} + 16 * \\n]",
        ".endr",
        ".irp n, 8, 9, 10, 12, 13, 14, 15",
        "mov r\\n, [r11 + 8 * (\\n - 8)]",
        ".endr",
        "mov rdi, [r11 + 64]",
        "mov rsi, [r11 + 72]",
        "mov rbp, [r11 + 80]",
        "mov rbx, [r11 + 88]",
        "mov rdx, [r11 + 96]",
        "mov rax, [r11 + 104]",
        "cmp qword ptr [r11 + {is_in_call}], 0",
        "je 2f",
        "push qword ptr [r11 + 136]",
        "popfq",
        "mov rsp, [r11 + 120]",
        "jmp [r11 + 128]",
        // Only `iretq` sets the stack, the flags and the address without a free register.
        "2:",
        "mov ecx, ss",
        "push rcx",
        "push qword ptr [r11 + 120]",
        "push qword ptr [r11 + 136]",
        "mov ecx, cs",
        "push rcx",
        "push qword ptr [r11 + 128]",
        "mov rcx, [r11 + 112]",
        "mov r11, [r11 + 24]",
        "iretq",
        host_stack = sym HOST_STACK,
        host_fs = sym HOST_FS,
        current = sym CURRENT,
        fs = const offset_of!(Registers, fs),
        vectors = const offset_of!(Registers, vectors),
        is_in_call = const offset_of!(Registers, is_in_call),
    )
}

/// See [`gate_address`]. It must not use the thread's stack, which may hold data below its pointer.
#[unsafe(naked)]
unsafe extern "C" fn gate() {
    naked_asm!(
        "mov r11, [rip + {current}]",
        ".irp n, 8, 9, 10, 12, 13, 14, 15",
        "mov [r11 + 8 * (\\n - 8)], r\\n",
        ".endr",
        "mov [r11 + 64], rdi",
        "mov [r11 + 72], rsi",
        "mov [r11 + 80], rbp",
        "mov [r11 + 88], rbx",
        "mov [r11 + 96], rdx",
        "mov [r11 + 104], rax",
        "mov [r11 + 120], rsp",
        "mov [r11 + 128], rcx",
        "mov rsp, [rip + {host_stack}]",
        "pushfq",
        "pop qword ptr [r11 + 136]",
        ".irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
        "movaps [r11 + {vectors} + 16 * \\n], xmm\\n",
        ".endr",
        "xor edi, edi",
        "jmp {leave}",
        current = sym CURRENT,
        host_stack = sym HOST_STACK,
        vectors = const offset_of!(Registers, vectors),
        leave = sym leave,
    )
}

/// Returns from [`enter`].
#[unsafe(naked)]
unsafe extern "C" fn leave(signal: c_int) -> ! {
    naked_asm!(
        "mov rsp, [rip + {host_stack}]",
        "mov rax, [rip + {host_fs}]",
        "wrfsbase rax",
        "mov eax, edi",
        ".irp name, r15, r14, r13, r12, rbp, rbx",
        "pop \\name",
        ".endr",
        "ret",
        host_stack = sym HOST_STACK,
        host_fs = sym HOST_FS,
    )
}
