import { readRuntimeFile, removeRuntimeFile, writeRuntimeFile } from '../../../sys/files/runtime-file.ts';
import {
  decodeView,
  encodeView,
  MAX_SAVED_SLICE_BYTES,
  type SavedView,
  type ViewToSave,
} from '../saved-view.ts';

/** The rest is for the Nodes. */
const MAX_FILE_BYTES = 4 * MAX_SAVED_SLICE_BYTES;

/** Passes a `SavedView` to the next lbd process. The file exists only while lbd avoids a node. */
export class ViewFile {
  readonly #path: string | undefined;
  #mayExist = true;
  #unwritten: ViewToSave | undefined;

  /** `path` is undefined outside systemd, where nothing is saved. */
  constructor(path: string | undefined) {
    this.#path = path;
  }

  read(): SavedView | undefined {
    return this.#path === undefined ? undefined : decodeView(readRuntimeFile(this.#path, MAX_FILE_BYTES));
  }

  /** Sets what `flush()` writes, and removes the file with the previous view. */
  update(view: ViewToSave | undefined): void {
    if (this.#path !== undefined && this.#mayExist) removeRuntimeFile(this.#path);
    this.#mayExist = false;
    this.#unwritten = view;
  }

  flush(): void {
    if (this.#path === undefined || this.#unwritten === undefined) return;
    this.#mayExist = writeRuntimeFile(this.#path, encodeView(this.#unwritten));
    this.#unwritten = undefined;
  }
}
