// Computes the visible rows of a virtualized list.
//
// Browsers limit the height of an element. For a list taller than that limit, one pixel of scrolling moves the list by
// several pixels.
import { type RefObject, useLayoutEffect, useState } from "react";

/** The height of a row and of the header. It must match grid.css. */
const ROW_PX = 32;
/** Firefox limits elements to 17 million pixels. The lower value leaves room for zooming. */
const HEIGHT_PX_MAX = 6_000_000;
const OVERSCAN_ROWS = 6;

/** The range of rows to render, and its position. */
interface RowWindow {
  first: number;
  end: number;
  /** The height of the element that contains the rows. */
  height: number;
  /** The position of the first rendered row within that element. */
  offset: number;
  rowsPerPage: number;
  reveal: (row: number) => void;
}

export function useRowWindow(
  scroller: RefObject<HTMLElement | null>,
  rows: number,
): RowWindow {
  const [{ scrolled, view }, setPlace] = useState({ scrolled: 0, view: 0 });
  useLayoutEffect(() => {
    const element = scroller.current as HTMLElement;
    const measure = () =>
      setPlace({
        scrolled: element.scrollTop,
        view: element.clientHeight - ROW_PX,
      });
    const observer = new ResizeObserver(measure);
    observer.observe(element);
    element.addEventListener("scroll", measure, { passive: true });
    return () => {
      observer.disconnect();
      element.removeEventListener("scroll", measure);
    };
  }, [scroller]);
  const full = rows * ROW_PX;
  const height = Math.min(full, HEIGHT_PX_MAX);
  const scale = full > height ? (full - view) / (height - view) : 1;
  const top = Math.round(scrolled * scale);
  const first = Math.max(0, Math.floor(top / ROW_PX) - OVERSCAN_ROWS);
  return {
    first,
    height,
    end: Math.min(rows, Math.ceil((top + view) / ROW_PX) + OVERSCAN_ROWS),
    offset: scrolled + first * ROW_PX - top,
    rowsPerPage: Math.max(1, Math.floor(view / ROW_PX)),
    reveal(row) {
      const element = scroller.current as HTMLElement;
      element.scrollTop = Math.min(
        Math.max(
          element.scrollTop,
          Math.ceil(((row + 1) * ROW_PX - view) / scale),
        ),
        Math.floor((row * ROW_PX) / scale),
      );
      setPlace({ scrolled: element.scrollTop, view });
    },
  };
}
